"""Applications of etcd with the client etcd3, each with a twin that makes one mistake.

main.py --list            the programs, with the rule that finds each twin; "?" where it can only ask
main.py NAME [--mistake]  runs one; exit code 1 if it notices harm
"""

import sys

import leases  # noqa: F401
import locks  # noqa: F401
import retries  # noqa: F401
import updates  # noqa: F401
import watches  # noqa: F401
from common import PROGRAMS, leave

if sys.argv[1:] == ["--list"]:
    for name, (_, rule) in PROGRAMS.items():
        print(name, rule)
elif len(sys.argv) > 1 and sys.argv[1] in PROGRAMS:
    is_well = PROGRAMS[sys.argv[1]][0](mistake="--mistake" in sys.argv)
    print("all is well" if is_well else "harm was done")
    leave(0 if is_well else 1)
else:
    sys.exit(__doc__)

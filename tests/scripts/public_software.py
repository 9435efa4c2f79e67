#!/usr/bin/env python3
"""Runs the drivers of tests/applications/public under `jepsen-like serve`, and compares its findings with the harm that
the drivers detect. Needs Go, pip and PostgreSQL. Uses etcd and jepsen-like from target/release, or from $BIN."""

import argparse
import collections
import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SOURCES = ROOT / "tests/applications/public"
BIN = Path(os.environ.get("BIN", ROOT / "target/release")).resolve()
SCRATCH = ROOT / "target/public-software"
GO_DRIVER, PACKAGES = SCRATCH / "driver", SCRATCH / "packages"
TOOZ = [sys.executable, SOURCES / "python/tooz_driver.py"]
# Under root, Patroni runs as nobody, who cannot read a Python in root's home directory.
SYSTEM_PYTHON = "/usr/bin/python3"

DRIVERS = {
    "go-kit": [GO_DRIVER, "go-kit"],
    "go-zero": [GO_DRIVER, "go-zero"],
    "stm": [GO_DRIVER, "stm"],
    "patroni": [SYSTEM_PYTHON if os.getuid() == 0 else sys.executable, SOURCES / "python/patroni_driver.py"],
    "tooz-lock": [*TOOZ, "lock"],
    "tooz-group": [*TOOZ, "group"],
    "tooz-rejoin": [*TOOZ, "rejoin"],
}
# The rule that names each kind of harm.
RULES = {
    "unregistered": "lease-ran-out",
    "stale": "missed-events",
    "two holders": "two-owners",
    "wrong balance": "lost-update",
    # Patroni makes the same requests as a program that creates a default value.
    "stuck bootstrap": "no rule",
}
# Bugs that must be a mistake in at least one seed.
KNOWN_BUGS = {"go-kit": ["unregistered", "stale"]}
# These libraries never recover, so harm that was seen only briefly justifies a mistake too.
NO_RECOVERY = {"go-kit", "tooz-group"}


def install() -> None:
    subprocess.run(["go", "build", "-buildvcs=false", "-o", GO_DRIVER], cwd=SOURCES / "go", check=True)
    wanted, installed = SOURCES / "python/requirements.txt", PACKAGES / "requirements.txt"
    if not installed.exists() or installed.read_text() != wanted.read_text():
        shutil.rmtree(PACKAGES, ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", PACKAGES]
        subprocess.run([*pip, "--requirement", wanted], check=True)
        shutil.copy(wanted, installed)


def run_seed(name: str, seed: int) -> tuple[set[str], list[str]]:
    """Returns the observations of one session, and its failures."""
    out = SCRATCH / "runs" / name / f"seed-{seed}"
    shutil.rmtree(out, ignore_errors=True)
    out.parent.mkdir(parents=True, exist_ok=True)
    log = out.with_suffix(".log")
    serve = [BIN / "jepsen-like", "serve", "--etcd", BIN / "etcd", f"--seed={seed}", "--timeout=180", "--out", out]
    env = {**os.environ, "PYTHONPATH": str(PACKAGES), "PYTHONDONTWRITEBYTECODE": "1"}
    with log.open("w") as output:
        code = subprocess.run([*serve, "--", *DRIVERS[name]], env=env, stdout=output, stderr=output).returncode
    if code not in (0, 1):
        return set(), [f"{log}: exit code {code}"]

    report = json.loads((out / "findings.json").read_text())
    mistakes, questions = ({finding["rule"] for finding in report[part]} for part in ("findings", "questions"))
    harms = set(re.findall(r"harm: ([a-z ]+):", log.read_text(errors="replace")))
    harms -= {f"recently {harm}" for harm in harms}
    justified = {RULES[harm.removeprefix("recently ")] for harm in harms if harm in RULES or name in NO_RECOVERY}
    observations = {"judged"} | {f"no harm: question {rule}" for rule in questions - justified}
    failures = [f"{log}: {rule} is a mistake, but the driver detected no such harm" for rule in mistakes - justified]
    for harm in harms:
        rule = RULES[harm.removeprefix("recently ")]
        verdict = "mistake" if rule in mistakes else "question" if rule in questions else "no finding"
        observations.add(f"{harm}: {verdict}")
        if verdict == "no finding" and harm in KNOWN_BUGS.get(name, []):
            failures.append(f"{log}: no finding for the harm '{harm}'")
    return observations, failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, help="seeds for each driver (default: 20)")
    parser.add_argument("--jobs", type=int, default=10, help="parallel sessions, which are mostly idle (default: 10)")
    parser.add_argument("--only", nargs="+", choices=DRIVERS, default=DRIVERS, help="run only these drivers")
    options = parser.parse_args()
    # Debian keeps the server programs of PostgreSQL off the PATH.
    os.environ["PATH"] += "".join(f":{path}" for path in Path("/usr/lib/postgresql").glob("*/bin"))
    for program in ("go", BIN / "etcd", BIN / "jepsen-like", *(["initdb"] if "patroni" in options.only else [])):
        if not shutil.which(program):
            parser.error(f"no program {program}")
    install()

    failures = []
    pool = ThreadPoolExecutor(options.jobs)
    try:
        runs = {name: [pool.submit(run_seed, name, seed) for seed in range(options.seeds)] for name in options.only}
        for name, sessions in runs.items():
            seeds = collections.defaultdict(list)
            for seed, session in enumerate(sessions):
                observations, failed = session.result()
                failures += failed
                for observation in observations:
                    seeds[observation].append(seed)
            print(f"{name}: {len(seeds.pop('judged', []))} of {options.seeds} seeds judged", flush=True)
            for observation, where in sorted(seeds.items()):
                print(f"  {observation} in {len(where)} seeds: {where}", flush=True)
            missed = [bug for bug in KNOWN_BUGS.get(name, []) if f"{bug}: mistake" not in seeds]
            failures += [f"{name}: the harm '{bug}' is a mistake in no seed" for bug in missed]
    finally:
        pool.shutdown(cancel_futures=True)
    sys.exit("\n".join(failures) or 0)


if __name__ == "__main__":
    main()

#!/bin/sh
# Cargo runs this in place of rustc, with rustc as the first argument, so that CI compiles and lints each crate once.
# Lints only warn here, so that a newer clippy cannot break `cargo xtask ci`; its `--deny-warnings` fails on them.
set -- "$@" --cap-lints warn
case " $* " in
# Its few lines instantiate the allocator.
*' --crate-name etcdsim '*) exec clippy-driver "$@" ;;
# The tests of a library contain the library, so clippy sees it here. Tests and programs take longer to optimise than
# to run.
*' --test '* | *' --crate-type bin '*) exec clippy-driver "$@" -C opt-level=0 ;;
# The one library without tests.
*' --crate-name detcd_proto '*) exec clippy-driver "$@" ;;
# Clippy would turn off optimisations. Those between the parts of a crate cost more than they save.
*) exec "$@" -C lto=off ;;
esac

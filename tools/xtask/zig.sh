#!/usr/bin/env bash
# Runs Zig from the PyPI package ziglang. As a C compiler it gets $ZIG_TARGET: it rejects the target names of Rust.
args=()
while (($#)); do
    case $1 in
    --target=* | -mmacosx-version-min=*) ;;
    -arch) shift ;;
    *) args+=("$1") ;;
    esac
    shift
done
[[ ${args[0]} != cc ]] || args=(cc -target "$ZIG_TARGET" -fno-sanitize=undefined "${args[@]:1}")
exec python3 -m ziglang "${args[@]}"

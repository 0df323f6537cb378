#!/usr/bin/env bash
# Fails if a program would not start with glibc 2.28, which RHEL 8 and Debian 10 have, or if it looks for libraries in a
# folder of the machine that built it.
#
#   scripts/check-glibc.sh PROGRAM...
set -euo pipefail

oldest=2.28
status=0
for program in "$@"; do
    # The loader checks this list. It also has needs without a number, such as GLIBC_ABI_DT_RELR.
    needed=$(objdump --private-headers "$program")
    newer=$(grep -o 'GLIBC_[0-9A-Z_.]*' <<<"$needed GLIBC_$oldest" | sort -uV | sed "0,/^GLIBC_$oldest$/d")
    # Those systems have the libgcc of GCC 8.
    newer=$(xargs <<<"$newer $(grep -oE 'GCC_(9|[0-9]{2})\.[0-9.]*' <<<"$needed" || true)")
    if [ -n "$newer" ]; then
        echo "${program##*/} needs ${newer// /, }, but the packages must run with glibc $oldest: build it with" \
            "scripts/build.sh, or set CHRONIK_SYSTEM_GLIBC=1 to make packages for newer systems only" >&2
        status=1
    fi
    if folders=$(grep -E '^ *(RPATH|RUNPATH) ' <<<"$needed"); then
        echo "${program##*/} looks for libraries in ${folders##* }" >&2
        status=1
    fi
done
exit "$status"

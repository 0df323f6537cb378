"""Installs the programs that LIST names into FOLDER/bin, without conda or micromamba.

Usage: conda_forge.py LIST FOLDER
"""

import asyncio
import sys
from pathlib import Path

from rattler import VirtualPackage, install, solve


async def main(listed: Path, folder: Path) -> None:
    lines = listed.read_text().splitlines()
    wanted = [line for line in lines if line and not line.startswith("#")]
    packages = await solve(["conda-forge"], wanted, virtual_packages=VirtualPackage.detect())
    await install(packages, folder, show_progress=False)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), Path(sys.argv[2])))

"""Runs the recipes of docs/testcontainers.md as they are printed.

A small program in each language calls its recipe, prints both addresses, and keeps the container until its input ends.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from engine import CACHE, DEADLINE, ROOT, WORK, WithImage, register, run, use_kafka

PAGE = (ROOT / "docs/testcontainers.md").read_text()
JAVA = """
public class Main {
    public static void main(String[] arguments) throws Exception {
        try (var chronik = new ChronikContainer()) {
            chronik.start();
            System.out.println("up " + chronik.getBootstrapServers() + " " + chronik.getSchemaRegistryUrl());
            System.in.read();
        }
    }
}
"""
PYTHON = """
import sys
from recipe import chronik
with chronik() as (bootstrap, registry):
    print("up", bootstrap, registry, flush=True)
    sys.stdin.read()
"""
GO = """
package orders
import ("fmt"; "io"; "os"; "testing")
func TestRecipe(t *testing.T) {
    bootstrap, registry := startChronik(t)
    fmt.Println("up", bootstrap, registry)
    io.ReadAll(os.Stdin)
}
"""
NODE = """
require('./recipe.js').startChronik().then(({ container, bootstrap, registry }) => {
  console.log('up', bootstrap, registry);
  process.stdin.on('end', () => container.stop()).resume();
});
"""


class Recipes(WithImage):
    def folder_with(self, language: str, recipe: str, caller: str, text: str) -> Path:
        folder = Path(tempfile.mkdtemp(dir=WORK))
        (block,) = re.findall(rf"```{language}\n(.*?)```", PAGE, re.DOTALL)
        (folder / recipe).write_text(block)
        (folder / caller).write_text(text)
        return folder

    def check(self, line: str, **environment: str) -> None:
        program = subprocess.Popen(
            line.split(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=os.environ | environment
        )
        with program:
            assert program.stdin and program.stdout
            said = next((one.split() for one in program.stdout if one.startswith("up ")), None)
            assert said, f"{line} has ended without addresses"
            use_kafka(said[1])
            self.assertEqual(register(said[2], "notes-value"), 1)
            program.stdin.close()
            self.assertEqual(program.wait(DEADLINE), 0)
        self.assertEqual(run("docker ps --all --quiet"), "")

    def test_java(self) -> None:
        folder = self.folder_with("java", "ChronikContainer.java", "Main.java", JAVA)
        path = f"{folder}:{CACHE}/testcontainers-java/*"
        run(f"javac -proc:none -cp {path} {folder}/ChronikContainer.java {folder}/Main.java")
        self.check(f"java -cp {path} Main")

    def test_python(self) -> None:
        folder = self.folder_with("python", "recipe.py", "main.py", PYTHON)
        self.check(f"{sys.executable} {folder}/main.py")

    def test_go(self) -> None:
        folder = self.folder_with("go", "recipe_test.go", "main_test.go", GO)
        shutil.copytree(ROOT / "tests/clients/testcontainers/go", folder, dirs_exist_ok=True)
        # With the flag of install-test-tools.sh, its compiled packages are reused.
        run(f"go test -C {folder} -trimpath -vet=off -c -o recipe")
        self.check(f"{folder}/recipe")

    def test_node(self) -> None:
        folder = self.folder_with("js", "recipe.js", "main.js", NODE)
        self.check(f"node {folder}/main.js", NODE_PATH=f"{CACHE}/testcontainers-js/node_modules")

"""Runs `run.py` in a small repository whose benchmarks only print their part of `samples.txt`.

The samples have the layout of a smoke run's logs, with serial numbers in place of its figures.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import pages
from output import rounded
from parts import PARTS
from run import AS_ROOT, ROOT

PERFORMANCE = pages.PAGES[0]
# The limit of testing/tests/tidy/docs.rs.
PERFORMANCE_LINES_MAX = 180
# The user's settings must not reach git, nor the scripts.
ENVIRONMENT = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1", "PYTHONUTF8": "1"}


class Repository:
    def __init__(self, root: Path) -> None:
        self.root = root

    def create(self) -> None:
        shutil.copytree(ROOT / "bench/report", self.root / "bench/report")
        for page in pages.PAGES:
            self.write(page, (ROOT / page).read_text())
        self.write(".gitignore", "/target\n")
        self.write("product.rs", "first")
        self.script("target/release/kontiki", "echo kontiki 9.8.7")
        self.script("target/tools/bin/etcd", "echo etcd Version: 3.2.1")

        _, *samples = re.split(r"^== (\S+)\n", (ROOT / "bench/report/samples.txt").read_text(), flags=re.MULTILINE)
        outputs = dict(zip(samples[::2], samples[1::2]))
        cases = ""
        for name, part in PARTS.items():
            self.script(f"target/parts/{name}", f"cat <<'END'\n{outputs.get(name, '')}END")
            for is_smoke in [False, True]:
                command = " ".join(part.words(is_smoke)).format(root="*", build="*", kontiki="*")
                cases += f"""'{command.replace("*", "'*'")}') part={name} ;;\n"""
        dispatch = 'cd "${0%/tools/*}" && echo $part >>target/ran && exec target/parts/$part'
        self.script(AS_ROOT, f'case "$*" in\n{cases}esac\n{dispatch}')

        self.git("init")
        self.commit()

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def read(self, name: str) -> str:
        return (self.root / name).read_text()

    def script(self, name: str, text: str) -> None:
        self.write(name, f"#!/bin/sh\n{text}\n")
        (self.root / name).chmod(0o755)

    def substitute(self, name: str, pattern: str, replacement: str) -> None:
        text, count = re.subn(pattern, replacement, self.read(name), count=1)
        assert count == 1, f"{name} lacks {pattern}"
        self.write(name, text)

    def git(self, *words: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words]
        return subprocess.check_output(command, cwd=self.root, env=ENVIRONMENT, text=True, stderr=subprocess.DEVNULL)

    def commit(self) -> None:
        self.git("add", "--all")
        self.git("commit", "--message=change")

    def bench(self, *words: str) -> subprocess.CompletedProcess[str]:
        self.write("target/ran", "")
        command = [sys.executable, "-B", str(self.root / "bench/report/run.py"), *words]
        return subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)

    def ran(self) -> list[str]:
        return self.read("target/ran").split()

    def docs(self) -> dict[Path, str]:
        return {file: file.read_text() for file in (self.root / "docs").rglob("*.*")}


class CommittedPages(unittest.TestCase):
    def test_the_plots_show_the_figures_of_the_tables(self) -> None:
        for name, text in pages.plots_of(pages.blocks_of(ROOT)).items():
            self.assertEqual((ROOT / name).read_text(), text, name)

    def test_numbers_are_rounded_for_a_reader(self) -> None:
        numbers = ["18401", "1420.75", "83.14", "1.03", "0.030", "-0.004", "2,747", "7"]
        self.assertEqual(
            list(map(rounded, numbers)), ["18,401", "1,421", "83.1", "1.03", "0.030", "-0.004", "2,747", "7"]
        )


class AfterAWholeRun(unittest.TestCase):
    """Each test gets a copy of a repository in which all parts have passed."""

    original: Repository

    @classmethod
    def setUpClass(cls) -> None:
        directory = tempfile.mkdtemp()
        cls.addClassCleanup(shutil.rmtree, directory)
        cls.original = Repository(Path(directory))
        cls.original.create()
        run = cls.original.bench()
        assert run.returncode == 0, run.stderr

    def setUp(self) -> None:
        directory = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, directory)
        self.repository = Repository(shutil.copytree(self.original.root, Path(directory, "copy")))
        # A refused run must leave even these pages alone, which differ from what it would write.
        self.repository.git("checkout", "docs")

    def assert_refused(self, reason: str, *words: str) -> None:
        before = self.repository.docs()
        run = self.repository.bench(*words)
        self.assertEqual(run.returncode, 1, run.stderr)
        self.assertIn(reason, run.stderr)
        self.assertEqual(self.repository.docs(), before)

    def assert_passes(self, *words: str) -> None:
        run = self.repository.bench(*words)
        self.assertEqual(run.returncode, 0, run.stderr)

    def test_every_block_is_rewritten_and_nothing_else(self) -> None:
        self.assertEqual(self.original.ran(), list(PARTS))
        written = pages.blocks_of(self.original.root)
        for name, text in pages.blocks_of(ROOT).items():
            self.assertNotEqual(written[name], text, name)
        for page in pages.PAGES:
            prose = [pages.BLOCK.sub("", (root / page).read_text()) for root in [ROOT, self.original.root]]
            self.assertEqual(prose[0], prose[1])

    def test_the_page_is_short_and_names_the_commit_once(self) -> None:
        page = self.original.read(PERFORMANCE)
        commit = self.original.git("rev-parse", "HEAD")[:8]
        self.assertEqual(re.findall(r"\b[0-9a-f]{8}\b", page), [commit])
        self.assertIn("(version 9.8.7), built by `make build`, beside Kubernetes 1.34.3 and etcd 3.2.1", page)
        self.assertLessEqual(len(page.splitlines()), PERFORMANCE_LINES_MAX)

    def test_figures_come_from_their_rows_and_columns(self) -> None:
        page = self.original.read(PERFORMANCE)
        for row in [
            "| get a ConfigMap | 101 | 104 | 107 | 106 ms, 109 ms |",
            "| write gap, leader killed, 64 writers | median 226 s, worst 227 s of 228 | median 229 s, worst 230 s of 231 |",
            "| peak resident memory of a master | 156 to 158 MiB |",
            "| peak resident memory of a master | 127 to 131 MiB |",
            "| pods bound on 4 nodes | 111/s | 116/s |",
            "| PSS after an idle minute | 102 MiB | 104 MiB | 215 MiB (106 + 109) |",
            "| 2 nodes start one image | 116 s | without image sharing: 136 s |",
        ]:
            self.assertIn(row, page)

    def test_a_new_figure_reaches_its_table_and_its_plot_with_its_failures(self) -> None:
        self.repository.substitute(
            "target/parts/api", r"(ConfigMaps: create \|) \d+(.*?) \|", r"\1 54321\2, 7 failed |"
        )
        self.assert_passes("--again", "api")
        self.assertIn("| create a ConfigMap | 54,321, 7 failed |", self.repository.read(PERFORMANCE))
        self.assertIn(">54,321<", self.repository.read("docs/plots/writes.svg"))

    def test_a_failed_part_stops_no_other_and_only_it_runs_again(self) -> None:
        self.repository.substitute("target/parts/store", r"\Z", "exit 3\n")
        self.assert_refused("PARTS='store'", "--again", "store", "api")
        self.assertEqual(self.repository.ran(), ["store", "api"])

        self.repository.substitute("target/parts/store", "exit 3", "")
        self.assert_passes()
        self.assertEqual(self.repository.ran(), ["store"])

    def test_a_failed_part_that_no_page_shows_fails_the_run_but_not_the_pages(self) -> None:
        self.repository.script("target/parts/admission", "exit 1")
        self.assertEqual(self.repository.bench("--again", "admission").returncode, 1)
        self.assertEqual(self.repository.read(PERFORMANCE), self.original.read(PERFORMANCE))

    def test_commits_are_not_mixed(self) -> None:
        self.repository.write("product.rs", "second")
        self.repository.commit()
        self.assert_passes("store")
        self.assertEqual(self.repository.ran(), ["store"])
        self.assert_refused("it ran with commit", "--write")

    def test_programs_are_not_mixed(self) -> None:
        self.repository.script("target/release/kontiki", "echo kontiki 9.8.7 # rebuilt")
        self.assert_passes("rules")
        self.assert_refused("it ran with sha256", "--write")

    def test_peers_are_not_mixed(self) -> None:
        self.repository.script("target/tools/bin/etcd", "echo etcd Version: 3.6.0")
        self.assert_passes("api")
        self.assert_refused("it ran with etcd", "--write")

    def test_a_changed_command_outdates_its_record(self) -> None:
        self.repository.substitute("bench/report/parts.py", "--nodes 5000", "--nodes 50")
        self.assert_refused("scheduling-large: its command has changed", "--write")

    def test_a_commit_to_the_docs_outdates_nothing(self) -> None:
        self.repository.write("README.md", "new")
        self.repository.commit()
        self.assert_passes()
        self.assertEqual(self.repository.ran(), [])
        self.assertEqual(self.repository.read(PERFORMANCE), self.original.read(PERFORMANCE))

    def test_a_dirty_product_is_not_published(self) -> None:
        self.repository.write("product.rs", "uncommitted")
        self.assert_refused("store: it ran with uncommitted changes")

    def test_nor_is_one_that_changed_during_a_part(self) -> None:
        self.repository.substitute("target/parts/rules", r"\Z", "touch new.rs\n")
        self.assert_passes("--again", "rules")
        self.assert_refused("rules: it ran with uncommitted changes", "--write")

    def test_a_missing_row_column_or_figure_leaves_all_pages_alone(self) -> None:
        for pattern, replacement, reason in [
            (r"\| Traefik .*\n", "", "0 rows match `Traefik`"),
            (r"\| Traefik .*\n", r"\g<0>\g<0>", "2 rows match `Traefik`"),
            ("peak memory", "memory", "0 columns `peak memory`"),
            (" µs", " ms", "`# µs` is not in"),
        ]:
            self.repository.write("target/parts/ingress", self.original.read("target/parts/ingress"))
            self.repository.substitute("target/parts/ingress", pattern, replacement)
            self.assert_refused(reason, "--again", "ingress")

    def test_a_wrong_mark_is_found_before_any_part_runs(self) -> None:
        for replacement, reason in [("", "0 times"), (r"\g<0>\n\g<0>", "2 times"), ("<!-- make bench: a -->\n", "`a`")]:
            self.repository.git("checkout", "docs")
            self.repository.substitute(PERFORMANCE, "<!-- make bench: store -->\n", replacement)
            self.assert_refused(reason, "--again")
            self.assertEqual(self.repository.ran(), [])

    def test_a_damaged_record_is_reported(self) -> None:
        self.repository.write("target/bench/api.json", "{")
        self.assert_refused("api.json", "--write")

    def test_a_smoke_run_leaves_the_pages_alone(self) -> None:
        before = self.repository.docs()
        self.assert_passes("--smoke")
        self.assertEqual(self.repository.docs(), before)
        self.assertIn("9.8.7", self.repository.read(f"target/bench/smoke/{PERFORMANCE}"))

    def test_an_outdated_dist_build_is_not_measured(self) -> None:
        dist = self.repository.root / "target/dist"
        self.repository.script("target/dist/kontiki", "echo kontiki 9.8.7")
        self.assert_refused("does not list the program's sources", f"--build={dist}")

        self.repository.write("target/dist/kontiki.d", f"kontiki: {self.repository.root}/product.rs a.profdata\n")
        self.assert_passes(f"--build={dist}", "rules")
        self.assertIn('"build": "profile"', self.repository.read("target/bench/rules.json"))

        os.utime(dist / "kontiki", (0, 0))
        self.assert_refused("product.rs is newer than", f"--build={dist}")


if __name__ == "__main__":
    unittest.main()

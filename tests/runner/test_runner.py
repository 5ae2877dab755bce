"""The runner must fail when something is wrong."""

import contextlib
import functools
import io
import json
import os
import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import circles
import counters
import full
import jobs
import layers
import long_checks
import ordinary
import plan
import quick
import references
import sessions
import shipped
import soak
import stress


def ended(passed, ignored=0, before="", status=0):
    output = f"{before}\ntest result: ok. {passed} passed; 0 failed; {ignored} ignored; 0 measured; 7 filtered out\n"
    return jobs.Result(jobs.Job("a/b", [], tests=12), status, output)


class Runner(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(folder.name)
        Path("tests").mkdir()
        counters.GATE.write_text("# minimums\nlayer.kills 2 5\n")

    def test_each_test_must_pass_or_be_left_to_the_full_run(self):
        for good in ended(12), ended(11, 1, "test a ... ignored, tests/full mysql"):
            self.assertEqual(ordinary.report([good], []), 0)
        for bad in ended(11), ended(11, 1, "test a ... ignored"), ended(12, status=-6):
            self.assertEqual(ordinary.report([ended(12), bad], []), 1)
        self.assertEqual(ordinary.report([ended(12)], ["too few kills"]), 1)

    def test_jobs_that_hang_or_cannot_start_fail(self):
        bad = [jobs.Job("hangs", ["sleep", "600"]), jobs.Job("absent", ["./absent"])]
        with mock.patch("jobs.HANGS_AFTER", 0.1):
            self.assertEqual([bool(result.problem) for result in jobs.run(bad, Path(), os.environ)], [True, True])

    @unittest.skipUnless(sys.platform == "linux", "only Linux hands orphans to the job")
    def test_a_hung_test_is_named_and_leaves_no_server(self):
        server = "trap '' TERM; sleep 600 & echo $$ $! >pids; wait"
        test = 'setsid sh -c "$0" & echo "test a::quick ... ok"; sleep 600'
        job = jobs.Job("a", ["sh", "-c", test, server], jobs.Lane.WAITS, names=["a::quick", "a::hangs"])
        with mock.patch("jobs.HANGS_AFTER", 3):
            [result] = jobs.run([job], Path(), os.environ)
        self.assertEqual(re.findall(r"(\S+) has not ended", result.output), ["a::hangs"])
        self.assertEqual([Path("/proc", pid).exists() for pid in Path("pids").read_text().split()], [False, False])

    def test_a_load_takes_three_places_and_runs_beside_no_other_load(self):
        waits, loads, computes = jobs.Lane
        with mock.patch("jobs.PLACES", 6):
            self.assertTrue(jobs.fit([loads, waits, waits, computes, computes]))
            for too_many in [loads, *[waits] * 4], [loads, loads], [waits] * 7, [computes] * 3:
                self.assertFalse(jobs.fit(too_many))

    @unittest.skipUnless(sys.platform == "linux", "only Linux hands orphans to the job")
    def test_the_processor_time_of_a_server_that_outlives_its_test_counts(self):
        server = "import time\nwhile time.process_time() < 0.3: pass"
        job = jobs.Job("a", ["sh", "-c", 'setsid "$0" -c "$1" & exit 7', sys.executable, server])
        [result] = jobs.run([job], Path(), os.environ)
        self.assertEqual(result.status, 7)
        self.assertGreaterEqual(result.processor_seconds, 0.3)

    def test_the_report_lists_the_ten_jobs_that_compute_or_wait_most(self):
        results = [jobs.Result(jobs.Job(f"job/{n}", []), 0, "", 9000, processor_seconds=n) for n in range(12)]
        results.append(jobs.Result(jobs.Job("job/waits", [], jobs.Lane.WAITS), 0, "", 500))
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            ordinary.report(results, [])
        self.assertEqual(re.findall(r"job/(\w+)", printed.getvalue()), ["waits", *map(str, range(11, 2, -1))])

    def test_one_failed_round_fails_a_stress_run_and_keeps_its_output(self):
        job = jobs.Job("a", ["sh", "-c", "if mkdir once; then echo unlucky; exit 1; fi"], jobs.Lane.LOADS)
        with stress.busy_cores():
            results = list(jobs.run(stress.repeated([job], 3), Path(), os.environ))
        self.assertEqual([result.status for result in results], [1, 0, 0])
        self.assertEqual(ordinary.report(results, []), 1)
        self.assertEqual(Path("a.1.log").read_text(), "unlucky\n")

    def test_words_choose_groups_jobs_or_single_tests(self):
        program = mock.Mock(tests=lambda: ["log::one", "log::two", "runbooks::r#move", "runbooks::tools"])
        program.name = "cli"
        for words, expected in [
            (["cli/log::tw"], {"cli/log": ["log::two"]}),
            (["cli/log::tw", "cli"], {"cli/log": ["log::one", "log::two"]}),
            (["cli/log::tools", "cli/lo"], {}),
            (["cli/runbooks.move"], {"cli/runbooks.move": ["runbooks::r#move"]}),
            (["cli/runbooks::tools"], {"cli/runbooks.tools": ["runbooks::tools"]}),
        ]:
            chosen = plan.tests(program, functools.partial(plan.asked_for, words))
            self.assertEqual({job.name: job.names for job in chosen}, expected)

    def test_a_shortened_layer_must_reach_the_ordinary_minimums(self):
        short = full.Layer("", 'echo layer kills $SEED >>"$PACTUM_EVIDENCE"')
        self.assertEqual([full.run("layer.short", short, kills, Path())[0] for kills in (1, 2)], [False, True])

    def test_a_run_resumes_only_what_has_passed_on_the_same_clean_commit(self):
        Path("tests/gate.txt").write_text("")
        layer = full.Layer("", "[ $SEED = 7 ]")

        def resumes(then, now, seed=7, asked=layer):
            with mock.patch.object(full, "current_commit", side_effect=[then, then, now]):
                full.run("layer", layer, seed, Path())
                return full.earlier_pass("layer", asked, Path())

        self.assertEqual(resumes("a", "a"), (True, []))
        for case in (
            ("a", "b"),
            ("a-dirty", "a-dirty"),
            (None, None),
            ("a", "a", 8),
            ("a", "a", 7, full.Layer("", "true")),
        ):
            self.assertIsNone(resumes(*case))

    def test_a_layer_in_the_background_runs_beside_the_others_and_can_fail(self):
        def meet(own, other):
            wait = f"for _ in $(seq 600); do [ -e {other} ] && break; sleep 0.1; done; [ -e {other} ]"
            return full.Layer("", f'touch {own}; echo "$(nice) ${{CARGO_TARGET_DIR##*/}}"; {wait}')

        layers = {"front": meet("a", "b"), "back": meet("b", "a"), "broken": full.Layer("", "false")}
        with mock.patch("counters.judge", return_value=[]):
            results = full.run_all(layers, ["back", "broken"], 7, Path())
        self.assertEqual(results, {"front": (True, []), "back": (True, []), "broken": (False, [])})
        self.assertEqual(Path("back.log").read_text(), "19 background\n")

    def test_slow_requests_are_counted_while_no_other_layer_runs(self):
        Path("tests/gate.txt").write_text("")
        load = full.Layer("", "touch begun; sleep 0.5; touch done")
        begun = full.Layer("", "until [ -e begun ]; do sleep 0.05; done")
        layers = {"back": load, "front": begun, "traffic": full.Layer("", "[ -e done ]")}
        self.assertEqual(full.run_all(layers, ["back"], 7, Path())["traffic"], (True, []))

    def test_each_long_layer_belongs_to_one_run(self):
        runs = [*long_checks.SOAK, *long_checks.RELEASE_RUN, *long_checks.BENCHMARKS]
        self.assertEqual(sorted(runs), list(long_checks.LAYERS))
        self.assertLessEqual({*long_checks.ALONE, *" ".join(long_checks.OCCASIONS.values()).split()}, set(runs))

    def soak(self, minutes, **layers):
        """Each layer takes as many minutes as it is guessed to. Returns what the soak has added to the record."""
        Path("tests/gate.txt").write_text("")
        record, now, call = soak.Record(Path()), [0], subprocess.call
        before = len(record.entries())

        def timed(command, **options):
            now[0] += 60 * layers[Path(command[-1]).stem][0]
            return call(command, **options)

        with (
            mock.patch("full.LAYERS", {name: full.Layer("", command) for name, (_, command) in layers.items()}),
            mock.patch("full.SOAK", {name: guess for name, (guess, _) in layers.items()}),
            mock.patch("full.time", monotonic=lambda: now[0]),
            mock.patch("full.current_commit", return_value="a"),
            mock.patch("subprocess.call", timed),
        ):
            return full.run_soak(list(layers), minutes, 7, Path()), record.entries()[before:]

    def test_a_soak_records_a_failure_with_its_seed_and_goes_on(self):
        results, entries = self.soak(45, good=(10, "true"), faulty=(10, "echo $SEED >seed; false"), long=(50, "true"))
        self.assertEqual(results, {"good": (True, []), "faulty": (False, [])})
        failures = [(entry["layer"], entry["commit"], entry["seed"]) for entry in entries if not entry["passed"]]
        self.assertEqual(failures, [("faulty", "a", int(Path("seed").read_text()))])
        self.assertEqual(len({entry["seed"] for entry in entries}), 4)

    def test_short_soaks_take_the_layers_in_turn(self):
        layers = dict.fromkeys("abc", (10, "true"))
        drawn = [entry["layer"] for _ in range(6) for entry in self.soak(15, **layers)[1]]
        self.assertEqual((sorted(drawn[:3]), drawn[3:]), (["a", "b", "c"], drawn[:3]))

    def test_a_layer_that_counted_nothing_fails(self):
        for group in "all", "tests", "rest":
            self.assertEqual(ordinary.run([], Path(), [group])[1], ["layer.kills is 0, and tests/gate.txt asks for 2"])
        with mock.patch("quick.LAYERS", ["layer"]):
            self.assertEqual([len(ordinary.run([], Path(), [group])[1]) for group in ("quick", "rest")], [1, 0])
        self.assertFalse(full.run("layer", full.Layer("", "true"), 7, Path())[0])

    def test_the_scenarios_are_left_out_of_rest_together_with_their_minimums(self):
        groups = ("rest", "scenarios", "all")
        for job, selected in ("cli/runbooks.move", [False, True, True]), ("cli/runbooks.sinks", [True, False, True]):
            self.assertEqual([plan.is_selected(job, group) for group in groups], selected)
        with mock.patch("plan.SCENARIOS", ["system/layer"]):
            self.assertEqual([len(ordinary.run([], Path(), [group])[1]) for group in groups], [0, 1, 1])

    def test_each_test_is_in_quick_or_in_rest(self):
        for job, tests, in_quick, in_rest in [
            ("gateway/commits", ["a", "on_mariadb"], ["a"], ["on_mariadb"]),
            ("gateway/new", ["a"], [], ["a"]),
            ("checks/journal", ["a"], ["a"], []),
            ("checks/majority", ["a", "scopes::two_b"], ["scopes::two_b"], ["a", "scopes::two_b"]),
        ]:
            self.assertEqual((quick.quick(job, tests), quick.rest(job, tests)), (in_quick, in_rest))

    def test_a_part_of_the_run_is_judged_by_the_counters_of_its_own_layers(self):
        for job, problems in ("checks/layer", 1), ("system/layer", 1), ("sdk/layer", 0):
            self.assertEqual(len(ordinary.run([jobs.Job(job, ["true"])], Path(), [job])[1]), problems, job)

    def test_a_long_run_gets_its_seed_and_reports_a_missed_goal_without_failing(self):
        command = 'echo layer kills $SEED >>"$PACTUM_EVIDENCE"; echo "goal missed: rate"'
        for ending, passed in ("", True), ("; false", False):
            self.assertEqual(full.run("layer", full.Layer("", command + ending), 7, Path()), (passed, ["rate"]))
            report = json.loads(Path("layer.json").read_text())
            self.assertEqual((report["passed"], report["counters"]), (passed, {"kills": 7}))

    def test_forgotten_files_and_renamed_tests_are_found(self):
        Path("Cargo.toml").write_text('[[test]]\nname = "apart"\n')
        for name, text in {"main": "mod used;\n// mod lost;\n", "used": "fn here()", "apart": "", "lost": ""}.items():
            Path(f"tests/{name}.rs").write_text(text)
        self.assertEqual([problem.split()[0] for problem in references.unlisted(Path())], ["tests/lost.rs"])
        Path("page.md").write_text("[`here`][a] [`gone`][a] [`here`][b]\n\n[a]: tests/used.rs\n")
        self.assertEqual(len(list(references.missing(Path("page.md")))), 2)

    def test_broken_links_and_pages_outside_the_book_are_found(self):
        Path("docs").mkdir()
        Path("docs/SUMMARY.md").write_text("* [A](a.md)\n")
        Path("lost.md").write_text("# The `log`'s end\n## Twice\n## Twice\n```sh\n# comment\n```\n")
        good = "[a](../lost.md#the-logs-end) [b](../lost.md#twice-1) [c](../tests) [d](https://example.org) `[e](code)`"
        bad = "[two\nlines](gone.md) [f](../lost.md#comment) [g](#twice) [h](../..)\n\n[i]: ../tests/gone.rs"
        Path("docs/a.md").write_text(f"{good}\n```\n[j](code)\n```\n{bad}\n")
        targets = [problem.split()[3] for problem in references.broken(Path("docs/a.md"))]
        self.assertEqual(targets, ["docs/gone.md,", "#comment,", "#twice,", "..,", "tests/gone.rs,"])
        self.assertEqual([problem.split()[0] for problem in references.outside_the_book()], ["lost.md"])
        Path("code.rs").write_text("// See docs/a.md and docs/gone.md.")
        self.assertEqual(len(list(references.named_in_vain(Path("code.rs")))), 1)

    def test_a_circle_is_found_through_re_exports_and_paths_but_not_through_tests(self):
        sources = {
            (): "mod a; mod b; mod c; pub use self::b::B;",
            ("a",): "use crate::{B as Other};",
            ("b",): "pub struct B; fn f() { super::a::g() } // crate::c::h",
            ("c",): "use crate::a; #[cfg(test)] mod tests { use crate::B; }",
        }
        self.assertEqual(circles.circles(circles.graph(sources)), [[("a",), ("b",)]])

    def test_a_module_may_use_only_those_below_it(self):
        def problems(code, order=("low", "middle", "high")):
            sources = {(): "pub use crate::high::High;", ("low",): "", ("middle", "part"): code, ("high",): ""}
            return "\n".join(layers.problems(sources, order))

        for code in (
            "use crate::high::High;",
            "pub use crate::{low::Low, high::{self as other}};",
            "fn f() { super::super::high::g() }",
            "macro_rules! m { () => { $crate::high::g() } }",
        ):
            self.assertIn("above it", problems(code), code)
            self.assertFalse(problems(f"// {code}\n#[cfg(test)] mod tests {{ {code} }}"))
        for code in ("use crate::High;", "use super::super::*;", "use crate as root;"):
            self.assertIn("crate's root", problems(code), code)
        self.assertFalse(problems("use crate::low::Low; use crate::middle::A; use super::high::B; use std::high;"))
        self.assertIn("high must be", problems("", ["low", "middle"]))
        self.assertIn("gone must be", problems("", ["low", "middle", "high", "gone"]))
        self.assertFalse(problems("use crate::high::High;", ["low", "middle high"]))

    def test_the_commit_path_may_not_use_admin(self):
        code = "use crate::admin::Admin;"
        self.assertTrue(list(layers.uses_of_admin({("shard", "part"): code})))
        self.assertFalse(list(layers.uses_of_admin({("serve",): code, ("admin", "part"): code})))

    def test_another_way_to_connect_fails(self):
        for code in (
            "use sqlx::ConnectOptions as _; options.connect()",
            "PgConnection::connect(url)",
            "PgConnection::connect_with(&options)",
            "Pool::<Postgres>::connect(url)",
            "PgPoolOptions::new().connect(url)",
            "PgPool::connect_lazy(url)",
            "pactum::follow_primary(pool, url)",
        ):
            self.assertTrue(list(sessions.problems("src/a.rs", code)), code)
            self.assertFalse(list(sessions.problems("src/a.rs", f"// {code}\n#[cfg(test)] mod tests {{ {code} }}")))
        self.assertFalse(list(sessions.problems("src/a.rs", "builder.connect(); TcpStream::connect(address)")))

    def test_a_shipped_crate_that_needs_the_folder_of_tests_fails(self):
        def problems(folder, publish, kind):
            needs = [{"kind": None}, {"path": "/w/tests/tool", "kind": kind}]
            crate = {"name": "a", "manifest_path": f"/w/{folder}/Cargo.toml", "publish": publish, "dependencies": needs}
            return list(shipped.problems({"workspace_root": "/w", "packages": [crate]}))

        self.assertEqual(problems("a", None, None), ["a is shipped, and needs tests/tool"])
        self.assertTrue(problems("a", None, "build") and problems("examples", [], None))
        self.assertFalse(problems("a", None, "dev") or problems("tests", [], None))

    def test_only_the_tests_of_a_shipped_crate_may_choose_timers(self):
        for kind, expected in (None, ["a is shipped, and switches on test-util of timers"]), ("dev", []):
            needs = [{"name": "timers", "kind": kind, "features": ["test-util"]}]
            crate = {"name": "a", "manifest_path": "/w/a/Cargo.toml", "publish": None, "dependencies": needs}
            self.assertEqual(list(shipped.problems({"workspace_root": "/w", "packages": [crate]})), expected)

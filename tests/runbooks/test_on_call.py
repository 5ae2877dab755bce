"""The section "Problems" of docs/operations/operations.md: whose transaction it is, and the steps for each case."""

import json
import re
import tempfile
import unittest
import uuid

from kit import LIMIT, pactum, try_pactum, until
from kit.sql import value

from .servers import Server, url
from .stage import Stage

#: A name that would act on a terminal and on a browser, and how each must show it.
NAME = "buy\x1b[2J\n<i>ü"
IN_TERMINAL = r"buy\u001b[2J\u000a<i>ü"


class Whose(Stage):
    def test_while_it_is_open_stuck_taken_over_and_heuristic(self) -> None:
        self.orders.sql("ALTER ROLE shop SET application_name = 'till'")
        self.orders.sql(f"ALTER ROLE shop SET pactum.name = '{NAME}'")
        self.start_gateways("--set=finished_bound=100ms")
        sale = self.begin(self.one)
        whose = f"{IN_TERMINAL}  application=till  login=shop"
        for gateway in self.gateways:
            gateway.wait_says(IN_TERMINAL, "--color=always", "tx", "list", "--in-doubt")
            self.assertIn("tables: sales", gateway.wait_says(whose, "tx", "show", sale.gid))
        self.assertRegex(self.one.pactum("tx", "show", sale.gid), r"pid \d+ of shop; tables: .*sales")

        self.stock.lock_out()
        self.assertEqual(sale.commit(), "committed")
        self.assertEqual(self.one.wait_says("next try", "tx", "show", sale.gid).count("next try"), 1)
        self.one.kill()
        self.assertTrue(self.log.sql("SELECT details FROM pactum.decisions")[0].isascii())
        self.log.sql("UPDATE pactum.decisions SET decided_at = decided_at - interval '1 hour'")
        self.two.wait_says("next try", "tx", "show", sale.gid)
        self.assertIn(IN_TERMINAL, self.two.pactum("tx", "list", "--in-doubt", "--older-than=1h"))
        self.assertIn(whose, self.two.pactum("tx", "show", sale.gid))

        [branch] = self.stock.prepared()
        self.stock.sql(f"ROLLBACK PREPARED '{branch}'")
        self.stock.let_in()
        self.two.wait_says(IN_TERMINAL, "heuristic", "list")
        self.assertIn(whose, self.two.wait_says("last seen prepared: tables: sales", "tx", "show", sale.gid))
        for path in "/heuristics", f"/transactions/{sale.gid}":
            self.assertRegex(self.two.get(path, self.two.admin).text, "&(lt|#60);i&(gt|#62);ü")

    def test_a_root_that_hangs_is_in_doubt_once_a_branch_is_prepared(self) -> None:
        self.start_one_gateway()
        alone = self.one.connect("orders")
        alone.execute("BEGIN")
        context = value(alone, f"SELECT pactum.begin({LIMIT}) /* pactum.name=report */")
        sale = self.begin()
        listed = self.one.json("tx", "list", "--in-doubt")["transactions"]
        self.assertEqual([each["gid"] for each in listed], [sale.gid])
        self.one.wait_says("report  login=shop", "tx", "show", str(uuid.UUID(context.split("-")[1])))

        self.one.pactum("tx", "resolve", sale.gid, "--reason=its root hangs", "--yes")
        until("the locks are free", lambda: not self.stock.prepared())
        self.assertEqual(sale.commit(), "aborted")


class Steps(Stage):
    def test_a_database_is_lost_for_good(self) -> None:
        # With the usual patience, the outage could abort both sales before the test has ended them.
        self.start_one_gateway("--set=finished_bound=100ms", "--set=unknown_bound=1h")
        self.start_relay()
        sale = self.begin()
        undecided = self.begin()
        backup = self.stock.dump()
        self.stock.crash()
        self.assertEqual(sale.commit(), "committed")
        self.assertNotIn("tx overrule", str(self.one.json("tx", "show", sale.gid)["next"]))
        refused = self.one.attempt("tx", "overrule", sale.gid, "--resource=stock", "--rollback", "--dry-run")
        self.assertIn("lost for good", refused.text)
        self.one.pactum("tx", "resolve", undecided.gid, "--reason=stock is lost", "--yes")
        self.assertEqual(undecided.commit(), "aborted")

        # Nothing can be unblocked while `orders` does not answer either, and a script must learn that.
        unblock = "tx", "unblock", "--all", "--reason=stock is lost", "--yes"
        self.orders.lock_out()
        until("it fails", lambda: self.one.attempt(*unblock), lambda answer: answer.code and sale.gid in answer.text)
        self.orders.let_in()
        self.one.wait_passes(*unblock)
        self.assertEqual(self.orders.rows(), {sale.number})

        self.relay.stop()
        [identifier] = re.findall(r"\nstock \w+\n(?:  .*\n)*?  evidence +\d+ \((\d+)/", self.show(sale.gid))
        self.stock = Server.empty("another")
        self.stock.restore_dump(backup)
        self.urls["stock"] = url(self.stock)
        self.restart_gateways(f"--replaces={identifier}")
        self.one.wait_says("hazard", "heuristic", "list")
        self.stock.sql(f"INSERT INTO sales VALUES ({sale.number})")
        self.one.forget(sale.gid, "booked again")
        self.one.wait_passes("problem", "dismiss", "rows_suspect:stock", "--reason=the rows are checked", "--yes")
        self.start_relay()
        self.all_is_well()

    def test_no_coordinator_can_be_started(self) -> None:
        self.start_one_gateway("--set=finished_bound=100ms")
        sale = self.begin()
        self.begin()
        self.stock.lock_out()
        self.assertEqual(sale.commit(), "committed")
        self.kill_gateways()
        self.stock.let_in()
        finish = "branch", "finish", f"--log={self.urls['log']}", "--all", "--reason=nothing starts", "--yes"
        self.assertIn("stock", try_pactum(*finish, f"--database={self.urls['orders']}").text)
        for name in "stock", "orders":
            pactum(*finish, "--close-owned", f"--database={self.urls[name]}")
        for server in self.stock, self.orders:
            self.assertEqual(server.prepared(), [])
            self.assertEqual(server.rows(), {sale.number})

    def test_a_record_cannot_be_read(self) -> None:
        self.start_one_gateway("--set=finished_bound=100ms")
        damaged = self.begin()
        later = self.begin()
        self.stock.lock_out()
        self.assertEqual([damaged.commit(), later.commit()], ["committed"] * 2)
        self.stop_gateways()
        self.stock.let_in()
        self.log.sql(f"UPDATE pactum.decisions SET branches = '?' || branches WHERE gid = '{damaged.gid}'")
        finish = "branch", "finish", f"--database={self.urls['stock']}", f"--log={self.urls['log']}", "--reason=stuck"
        pactum(*finish, "--yes", later.gid)
        self.start_gateways()
        until("recovery stops", lambda: "recovery of an incarnation has stopped" in self.one.printed())
        self.assertEqual(self.stock.rows(), {later.number})

        self.log.sql("UPDATE pactum.decisions SET branches = ltrim(branches, '?')")
        self.restart_gateways()
        until("both have committed", lambda: self.orders.rows() == self.stock.rows() == {damaged.number, later.number})

    def show(self, gid: str) -> str:
        return self.one.pactum("tx", "show", gid)


class Input(unittest.TestCase):
    def test_the_list_of_tokens_has_each_right(self) -> None:
        with tempfile.TemporaryDirectory() as home:
            file = f"--file={home}/identities.toml"
            pactum("token", "create", "--name=report", "--application", "--snapshots", file)
            self.assertRegex(pactum("token", "list", file), r"APPLICATION +SNAPSHOTS.*\nreport +yes +yes")
            self.assertIs(json.loads(pactum("--output=json", "token", "list", file))["tokens"][0]["snapshots"], True)

    def test_a_time_that_no_clock_can_add_is_refused(self) -> None:
        for key in "stop_within", "lease", "keepalive":
            answer = try_pactum("config", "show", f"--set={key}=500000000000y")
            self.assertRegex(answer.text, f"(?s){key}.*at most 10000 years")

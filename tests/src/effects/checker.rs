//! Compares the orders with the stock, the answers, the payments and the messages.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};

use super::provider::{Hold, Payment};

#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    pub(super) customer: i32,
    /// Counts the customer's orders, in the order of their commits.
    pub(super) number: i32,
}

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) orders: BTreeMap<String, Order>,
    pub(super) taken: BTreeSet<String>,
    /// The different pairs of a shelf and a number that orders have drawn.
    pub(super) tickets: BTreeSet<(i32, i32)>,
    /// The orders of the receipts, sorted.
    pub(super) receipts: Vec<String>,
    /// The orders of the stream's messages.
    pub(super) arrivals: Vec<String>,
    pub(super) payments: Vec<Payment>,
    /// Lines of a word and an order.
    pub(super) told: String,
}

impl Facts {
    /// Returns counters.
    pub(super) fn check(&self) -> anyhow::Result<[(&'static str, usize); 5]> {
        ensure!(self.orders.keys().eq(&self.taken), "orders and stock differ");
        ensure!(self.orders.keys().eq(&self.receipts), "orders and receipts differ");
        ensure!(self.tickets.len() == self.orders.len(), "two orders have the same ticket");
        for line in self.told.lines() {
            let is_true = match line.split_once(' ') {
                Some(("committed", id)) => self.orders.contains_key(id),
                Some(("failed", id)) => !self.orders.contains_key(id),
                Some(("unknown", _)) => true,
                _ => false,
            };
            ensure!(is_true, "this should not have been told: {line}");
        }
        self.check_payments()?;
        self.check_messages()?;
        Ok([
            ("transactions", self.told.lines().count()),
            ("committed", self.orders.len()),
            ("cancelled", self.payments.iter().filter(|payment| payment.cancels > 0).count()),
            ("late_holds", self.payments.iter().filter(|payment| payment.was_late).count()),
            ("repeated_messages", self.arrivals.len() - self.orders.len()),
        ])
    }

    fn check_payments(&self) -> anyhow::Result<()> {
        for payment in &self.payments {
            ensure!(payment.reserves <= 1, "reserved twice: {payment:?}");
            ensure!(payment.confirms == 0 || payment.cancels == 0, "confirmed and cancelled: {payment:?}");
            ensure!(payment.hold != Some(Hold::Held), "a reservation is left: {payment:?}");
        }
        let mut paid: Vec<_> =
            self.payments.iter().filter(|it| it.hold.is_some()).map(|it| &it.order).collect();
        paid.sort();
        ensure!(self.orders.keys().eq(paid), "orders and payments differ");
        Ok(())
    }

    fn check_messages(&self) -> anyhow::Result<()> {
        let mut newest = BTreeMap::<i32, i32>::new();
        for id in &self.arrivals {
            let order =
                self.orders.get(id).with_context(|| format!("a message comes from an abort: {id}"))?;
            let newest = newest.entry(order.customer).or_default();
            ensure!(order.number <= *newest + 1, "a message is out of order: {order:?} after {newest}");
            *newest = order.number.max(*newest);
        }
        let lost = self
            .orders
            .values()
            .find(|order| newest.get(&order.customer).is_none_or(|it| *it < order.number));
        ensure!(lost.is_none(), "a message is lost: {lost:?}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broken_guarantee_is_noticed() {
        let ids = || ["a", "b"].map(String::from);
        let paid = |order| Payment {
            order,
            reserves: 1,
            confirms: 1,
            hold: Some(Hold::Captured),
            ..Payment::default()
        };
        let good = Facts {
            orders: ids().into_iter().zip([1, 2].map(|number| Order { customer: 0, number })).collect(),
            taken: ids().into(),
            tickets: [(0, 1), (0, 2)].into(),
            receipts: ids().into(),
            arrivals: ["a", "b", "a"].map(String::from).into(),
            payments: ids().map(paid).into(),
            told: "committed a\nunknown b\nfailed c\n".into(),
        };
        good.check().unwrap();
        let faults: [(fn(&mut Facts), _); 12] = [
            (|it| it.receipts.truncate(1), "receipts"),
            (|it| it.tickets = [(0, 1)].into(), "same ticket"),
            (|it| it.taken.clear(), "stock"),
            (|it| it.told += "failed a", "told"),
            (|it| it.told += "early a", "told"),
            (|it| it.payments[0].reserves = 2, "twice"),
            (|it| it.payments[0].cancels = 1, "confirmed and cancelled"),
            (|it| it.payments[0].hold = Some(Hold::Held), "left"),
            (|it| it.payments[0].hold = None, "payments differ"),
            (|it| it.arrivals.push("c".into()), "from an abort"),
            (|it| it.arrivals.swap(0, 1), "out of order"),
            (|it| it.arrivals.truncate(1), "lost"),
        ];
        for (fault, words) in faults {
            let mut facts = good.clone();
            fault(&mut facts);
            assert!(facts.check().unwrap_err().to_string().contains(words), "{words}");
        }
    }
}

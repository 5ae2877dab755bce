//! A transfer with a flaw leaves no row in any bank, whatever its application and the log say.

use super::View;

pub(super) fn check(view: &mut View<'_>) {
    let history = view.history;
    for transfer in &history.transfers {
        if let Some(flaw) = transfer.flaw
            && view.is_in_ledgers(&transfer.key)
        {
            view.violation(
                &transfer.key,
                &format!("it must be refused ({}), but has left rows", flaw.name()),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::gauntlet::checker::{check, testing::valid};
    use crate::gauntlet::work::Flaw;

    #[test]
    fn a_row_of_a_transfer_with_a_flaw_is_caught_in_any_bank() {
        // The other checks agree with this one: it is whole, in the log, and was answered so.
        let mut history = valid();
        history.transfers[0].flaw = Some(Flaw::LostLease);
        let found = check(&history);
        assert!(matches!(&found[..], [only] if only.contains("must be refused (lost-lease)")), "{found:?}");
        for bank in 0..2 {
            let mut history = history.clone();
            history.statements[bank].lines.remove(0);
            assert!(check(&history).iter().any(|text| text.contains("must be refused")), "{bank}");
        }
    }

    #[test]
    fn a_refused_transfer_passes() {
        let mut history = valid();
        history.transfers[2].flaw = Some(Flaw::WrongCount);
        assert_eq!(check(&history), Vec::<String>::new());
    }
}

//! Prints the result in the requested format.

use std::fmt::Write as _;

use super::items::{Item, Level, one_line};
use super::problems::{self, Judged};
use super::{Form, Report};
use crate::failure::Failure;
use crate::output::table::aligned;
use crate::output::{Output, problem};

/// Prints it to stdout.
pub(super) fn print(form: Form, report: &Report, output: &Output) -> Result<(), Failure> {
    let (items, problems) = (&report.items, report.problems.as_deref().unwrap_or_default());
    match form {
        Form::Text => {
            let paragraph = |one: &Judged| problem::paragraph(one.level.name(), &one.problem, output.times());
            output.text(problems.iter().map(paragraph).chain([text(items)]).collect::<Vec<_>>().join("\n\n"))
        }
        Form::Json => {
            let status = Level::worst(items);
            output.document(
                &serde_json::json!({ "status": status, "items": items, "problems": report.problems }),
            )
        }
        Form::Prometheus => output.text((prometheus(items) + &problem_gauges(problems)).trim_end()),
        Form::Nagios => output.text(nagios(items, problems)),
    }
}

fn text(items: &[Item]) -> String {
    let rows = items
        .iter()
        .map(|item| vec![item.level.name().to_uppercase(), item.name.to_owned(), item.text.clone()]);
    aligned(rows)
}

/// The text has each problem, even one below the limits, and the items that are not ok. The numbers of all items follow
/// after the `|`.
fn nagios(items: &[Item], problems: &[Judged]) -> String {
    let worst = Level::worst(items);
    let problems = problems.iter().map(|Judged { problem, .. }| {
        one_line(&format!("{}: {}. Next: {}", problem.id, problem::sentence(problem), problem.next))
    });
    let failed = items.iter().filter(|item| item.level != Level::Ok && item.name != problems::ITEM);
    let bad: Vec<String> =
        problems.chain(failed.map(|item| format!("{}: {}", item.name, item.text))).collect();
    let told = if bad.is_empty() { "no problems".to_owned() } else { bad.join("; ") };
    let numbers: Vec<String> = items
        .iter()
        .filter_map(|item| {
            let unit = if item.gauge.ends_with("_seconds") { "s" } else { "" };
            Some(format!("{}={}{unit}", item.gauge, item.value?))
        })
        .collect();
    let bar = if numbers.is_empty() { String::new() } else { format!(" | {}", numbers.join(" ")) };
    // A `|` in the text would end it early.
    format!("PACTUM {} - {}{bar}", worst.name().to_uppercase(), told.replace('|', "/"))
}

fn prometheus(items: &[Item]) -> String {
    let mut text =
        "# HELP pactum_check_status Result of the check: 0 ok, 1 warning, 2 critical, 3 unknown.\n\
                    # TYPE pactum_check_status gauge\n"
            .to_owned();
    for item in items {
        writeln!(text, "pactum_check_status{{item=\"{}\"}} {}", item.name, item.level.number())
            .expect("writing to a String cannot fail");
    }
    for item in items {
        let Some(value) = item.value else { continue };
        let gauge = item.gauge;
        write!(
            text,
            "# HELP pactum_check_{gauge} What `pactum check` found for {}.\n\
             # TYPE pactum_check_{gauge} gauge\n\
             pactum_check_{gauge} {value}\n",
            item.name
        )
        .expect("writing to a String cannot fail");
    }
    text
}

/// One series of each gauge for each problem, with the labels of the coordinator's own gauges.
fn problem_gauges(problems: &[Judged]) -> String {
    if problems.is_empty() {
        return String::new();
    }

    let gauge = |name: &str, help: &str, value: fn(&Judged) -> u64| {
        let name = format!("pactum_check_problem_{name}");
        let series = problems.iter().map(|one| format!("{name}{{{}}} {}\n", labels(one), value(one)));
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{}", series.collect::<Vec<_>>().concat())
    };
    [
        gauge("status", "Level of a problem: 0 ok, 1 warning, 2 critical.", |one| one.level.number().into()),
        gauge("age_seconds", "How long a problem has lasted.", |one| one.problem.age().as_secs()),
        gauge("transactions", "Transactions that a problem affects.", |one| {
            one.problem.transactions_affected
        }),
    ]
    .concat()
}

fn labels(Judged { problem, .. }: &Judged) -> String {
    let host = problem.host.as_deref().unwrap_or_default();
    let labels = [
        ("kind", &*problem.kind),
        ("part", &problem.part),
        ("host", host),
        ("severity", problem.severity.name()),
    ];
    let escaped =
        |value: &str| pactum_terminal::text::one_line(value).replace('\\', r"\\").replace('"', "\\\"");
    labels.map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items() -> Vec<Item> {
        let item =
            |name, level, text: &str, value, gauge| Item { name, level, text: text.into(), value, gauge };
        vec![
            item("log", Level::Ok, "can be written", Some(1.0), "log_writable"),
            item("in-doubt", Level::Warning, "2 | or so", Some(61.5), "in_doubt_oldest_seconds"),
        ]
    }

    #[test]
    fn each_form_is_what_its_reader_reads() {
        assert_eq!(
            nagios(&items(), &[]),
            "PACTUM WARNING - in-doubt: 2 / or so | log_writable=1 in_doubt_oldest_seconds=61.5s"
        );
        assert_eq!(text(&items()), "OK       log       can be written\nWARNING  in-doubt  2 | or so");
        let prometheus = prometheus(&items());
        assert!(prometheus.contains("pactum_check_status{item=\"in-doubt\"} 1\n"), "{prometheus}");
        assert!(prometheus.contains("\npactum_check_in_doubt_oldest_seconds 61.5\n"), "{prometheus}");
        assert!(prometheus.lines().all(|line| line.starts_with("# ") || line.starts_with("pactum_check_")));
    }
}

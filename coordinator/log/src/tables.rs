//! How each table of a log in SQLite is read, and written to PostgreSQL (`relocation.rs`).

/// The statements for one table. A row travels as a JSON array.
#[derive(Debug)]
pub(crate) struct Table {
    /// For SQLite: returns one text for each row.
    pub(crate) read: &'static str,
    /// For PostgreSQL: `$1` an array of rows.
    pub(crate) write: &'static str,
}

/// The rows of `$1`, each as `r`.
macro_rules! rows {
    () => {
        " FROM jsonb_array_elements($1::text::jsonb) AS page (r)"
    };
}

/// The time in this place of a row. It is exact until the year 2255.
macro_rules! time {
    ($place:literal, $unit:literal) => {
        concat!("timestamptz 'epoch' + (r->>", $place, ")::int8 * interval '1 ", $unit, "'")
    };
}

/// All that moves. The generation and the addresses describe the file, and stay. So do the notes, which no outcome needs.
pub(crate) const ALL: [Table; 8] = [
    Table {
        read: "SELECT json_array(cluster, floor, switches, absent_doubted) FROM log_state",
        write: concat!(
            "UPDATE pactum.log_state SET cluster = r->>0, floor = (r->>1)::uuid, switches = (r->>2)::int8, \
             absent_doubted = (r->>3)::bool",
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(id, address, started_at, ended_at, recovered_at, doubted, finished_through) \
               FROM incarnations",
        write: concat!(
            "WITH marks AS (INSERT INTO pactum.progress (incarnation, finished_through) \
             SELECT (r->>0)::uuid, (r->>6)::int8",
            rows!(),
            ") INSERT INTO pactum.incarnations (id, address, started_at, ended_at, recovered_at, doubted) \
             SELECT (r->>0)::uuid, r->>1, ",
            time!(2, "millisecond"),
            ", ",
            time!(3, "millisecond"),
            ", ",
            time!(4, "millisecond"),
            ", (r->>5)::bool",
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(gid, incarnation, number, decision, reason_kind, reason_message, branches, details, \
               format, decided_at) FROM decisions",
        write: concat!(
            "INSERT INTO pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message, branches, \
             details, format, decided_at) \
             SELECT (r->>0)::uuid, (r->>1)::uuid, (r->>2)::int8, r->>3, r->>4, r->>5, r->>6, r->>7, (r->>8)::int2, ",
            time!(9, "millisecond"),
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(gid, incarnation) FROM stragglers",
        write: concat!(
            "INSERT INTO pactum.stragglers (gid, incarnation) SELECT (r->>0)::uuid, (r->>1)::uuid",
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(gid, incarnation, branches, details, format, began_at) FROM undecided",
        write: concat!(
            "INSERT INTO pactum.undecided (gid, incarnation, branches, details, format, began_at) \
             SELECT (r->>0)::uuid, (r->>1)::uuid, r->>2, r->>3, (r->>4)::int2, ",
            time!(5, "millisecond"),
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(gid, branch, incarnation, resource, instance, marker, outcome, recorded_at) \
               FROM heuristics",
        write: concat!(
            "INSERT INTO pactum.heuristics (gid, branch, incarnation, resource, instance, marker, outcome, recorded_at) \
             SELECT (r->>0)::uuid, (r->>1)::int8, (r->>2)::uuid, r->>3, (r->>4)::uuid, (r->>5)::bool, r->>6, ",
            time!(7, "millisecond"),
            rows!()
        ),
    },
    Table {
        read: "SELECT json_array(id, kind, incarnation, detail, at) FROM events ORDER BY id",
        write: concat!(
            "INSERT INTO pactum.events (who, kind, incarnation, detail, at) \
             SELECT 'the machine of the SQLite log', r->>1, (r->>2)::uuid, r->>3, ",
            time!(4, "millisecond"),
            rows!(),
            " ORDER BY (r->>0)::int8"
        ),
    },
    Table {
        read: "SELECT json_array(number, kind, begun, who, origin, act, target, reason, plan, state_before, state_after, \
               result, incarnation, hex(previous), hex(hash), at) FROM audit ORDER BY number",
        write: concat!(
            "INSERT INTO pactum.audit (number, kind, begun, who, origin, act, target, reason, plan, state_before, \
             state_after, result, incarnation, previous, hash, at) \
             SELECT (r->>0)::int8, r->>1, (r->>2)::int8, r->>3, r->>4, r->>5, r->>6, r->>7, r->>8, r->>9, r->>10, r->>11, \
             (r->>12)::uuid, decode(r->>13, 'hex'), decode(r->>14, 'hex'), ",
            time!(15, "microsecond"),
            rows!(),
            " ORDER BY 1"
        ),
    },
];

--
-- PostgreSQL database dump
--


-- Dumped from database version 15.18 (Debian 15.18-0+deb12u1)
-- Dumped by pg_dump version 15.18 (Debian 15.18-0+deb12u1)

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;

--
-- Name: pactum; Type: SCHEMA; Schema: -; Owner: -
--

CREATE SCHEMA pactum;


--
-- Name: audit_refuses_change(); Type: FUNCTION; Schema: pactum; Owner: -
--

CREATE FUNCTION pactum.audit_refuses_change() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    RAISE EXCEPTION 'the audit is only added to: % is refused', TG_OP
        USING ERRCODE = 'object_not_in_prerequisite_state',
              HINT = 'Whoever owns the table can drop the trigger; pactum audit verify shows what he changes.';
END
$$;


--
-- Name: audit_takes_the_next(); Type: FUNCTION; Schema: pactum; Owner: -
--

CREATE FUNCTION pactum.audit_takes_the_next() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
DECLARE
    last_number bigint;
    last_hash bytea;
BEGIN
    SELECT a.number, a.hash INTO last_number, last_hash FROM pactum.audit a ORDER BY a.number DESC LIMIT 1;
    IF new.number <> coalesce(last_number, 0) + 1
       OR new.previous <> coalesce(last_hash, decode(repeat('00', 32), 'hex')) THEN
        RAISE EXCEPTION 'the audit is a chain: an entry % after % is refused', new.number, coalesce(last_number, 0)
            USING ERRCODE = 'object_not_in_prerequisite_state';
    END IF;
    RETURN new;
END
$$;


SET default_tablespace = '';

SET default_table_access_method = heap;

--
-- Name: addresses; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.addresses (
    address text NOT NULL,
    server_started_at timestamp with time zone NOT NULL
);


--
-- Name: audit; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.audit (
    number bigint NOT NULL,
    at timestamp with time zone NOT NULL,
    kind text NOT NULL,
    begun bigint,
    who text NOT NULL,
    origin text NOT NULL,
    act text NOT NULL,
    target text NOT NULL,
    reason text NOT NULL,
    plan text NOT NULL,
    state_before text NOT NULL,
    state_after text NOT NULL,
    result text NOT NULL,
    incarnation uuid,
    previous bytea NOT NULL,
    hash bytea NOT NULL,
    CONSTRAINT begun_is_a_number CHECK ((begun > 0)),
    CONSTRAINT exactly_beginnings_end_nothing CHECK (((kind = 'begun'::text) = (begun IS NULL))),
    CONSTRAINT hashes_are_sha256 CHECK (((octet_length(previous) = 32) AND (octet_length(hash) = 32))),
    CONSTRAINT kind_is_known CHECK ((kind = ANY (ARRAY['begun'::text, 'done'::text, 'refused'::text, 'failed'::text, 'found'::text]))),
    CONSTRAINT numbers_begin_with_1 CHECK ((number > 0)),
    CONSTRAINT somebody_did_something CHECK (((who <> ''::text) AND (act <> ''::text))),
    CONSTRAINT texts_are_bounded CHECK ((GREATEST(octet_length(who), octet_length(origin), octet_length(act), octet_length(target), octet_length(reason), octet_length(plan), octet_length(state_before), octet_length(state_after), octet_length(result)) <= 1048576))
);


--
-- Name: decisions; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.decisions (
    gid uuid NOT NULL,
    incarnation uuid NOT NULL,
    number bigint NOT NULL,
    decision text NOT NULL,
    reason_kind text,
    reason_message text,
    branches text,
    details text DEFAULT ''::text NOT NULL,
    format smallint DEFAULT 1 NOT NULL,
    decided_at timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT decision_is_known CHECK ((decision = ANY (ARRAY['commit'::text, 'abort'::text]))),
    CONSTRAINT exactly_aborts_have_a_kind CHECK (((decision = 'abort'::text) = (reason_kind IS NOT NULL))),
    CONSTRAINT exactly_aborts_have_a_message CHECK (((decision = 'abort'::text) = (reason_message IS NOT NULL))),
    CONSTRAINT exactly_commits_are_numbered CHECK (((decision = 'commit'::text) = (number > 0))),
    CONSTRAINT exactly_commits_name_branches CHECK (((decision = 'commit'::text) = (branches IS NOT NULL))),
    CONSTRAINT numbers_are_not_negative CHECK ((number >= 0))
)
WITH (autovacuum_vacuum_scale_factor='0.05', autovacuum_vacuum_threshold='10000', autovacuum_analyze_scale_factor='0.05');


--
-- Name: events; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.events (
    id bigint NOT NULL,
    at timestamp with time zone DEFAULT now() NOT NULL,
    kind text NOT NULL,
    incarnation uuid,
    who text DEFAULT ((SESSION_USER)::text || COALESCE((' from '::text || host(inet_client_addr())), ''::text)) NOT NULL,
    detail text NOT NULL,
    CONSTRAINT kind_is_known CHECK ((kind = ANY (ARRAY['doubted'::text, 'vouched'::text, 'lost'::text, 'released'::text])))
);


--
-- Name: events_id_seq; Type: SEQUENCE; Schema: pactum; Owner: -
--

ALTER TABLE pactum.events ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME pactum.events_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);


--
-- Name: heuristics; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.heuristics (
    gid uuid NOT NULL,
    branch bigint NOT NULL,
    incarnation uuid NOT NULL,
    resource text NOT NULL,
    instance uuid NOT NULL,
    marker boolean NOT NULL,
    outcome text NOT NULL,
    recorded_at timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT outcome_is_known CHECK ((outcome = ANY (ARRAY['committed'::text, 'aborted'::text, 'mixed'::text, 'hazard'::text])))
);


--
-- Name: incarnations; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.incarnations (
    id uuid NOT NULL,
    address text NOT NULL,
    started_at timestamp with time zone DEFAULT now() NOT NULL,
    ended_at timestamp with time zone,
    recovered_at timestamp with time zone,
    doubted boolean DEFAULT false NOT NULL,
    CONSTRAINT a_doubted_incarnation_has_ended CHECK (((NOT doubted) OR (ended_at IS NOT NULL))),
    CONSTRAINT only_an_ended_incarnation_is_recovered CHECK (((recovered_at IS NULL) OR (ended_at IS NOT NULL)))
);


--
-- Name: log_state; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.log_state (
    only_row boolean DEFAULT true NOT NULL,
    cluster text NOT NULL,
    floor uuid DEFAULT '00000000-0000-0000-0000-000000000000'::uuid NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    system_identifier bigint,
    timeline bigint,
    switches bigint DEFAULT 0 NOT NULL,
    absent_doubted boolean DEFAULT false NOT NULL,
    objects text,
    CONSTRAINT a_timeline_is_of_a_system CHECK (((system_identifier IS NULL) = (timeline IS NULL))),
    CONSTRAINT doubt_needs_a_switch CHECK (((switches > 0) OR (NOT absent_doubted))),
    CONSTRAINT log_state_cluster_check CHECK ((cluster ~ '^[a-z0-9][a-z0-9._-]{0,23}$'::text)),
    CONSTRAINT log_state_only_row_check CHECK (only_row),
    CONSTRAINT objects_are_of_a_server CHECK (((objects IS NULL) OR (system_identifier IS NOT NULL))),
    CONSTRAINT switches_are_not_negative CHECK ((switches >= 0))
);


--
-- Name: migrations; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.migrations (
    version bigint NOT NULL,
    description text NOT NULL,
    installed_on timestamp with time zone DEFAULT now() NOT NULL,
    success boolean NOT NULL,
    checksum bytea NOT NULL,
    execution_time bigint NOT NULL
);


--
-- Name: notes; Type: TABLE; Schema: pactum; Owner: -
--

CREATE UNLOGGED TABLE pactum.notes (
    name text NOT NULL,
    content bytea NOT NULL,
    written_at timestamp with time zone NOT NULL
);


--
-- Name: progress; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.progress (
    incarnation uuid NOT NULL,
    beats bigint DEFAULT 0 NOT NULL,
    finished_through bigint DEFAULT 0 NOT NULL,
    CONSTRAINT progress_beats_check CHECK ((beats >= 0)),
    CONSTRAINT progress_finished_through_check CHECK ((finished_through >= 0))
)
WITH (fillfactor='50', autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='500', autovacuum_analyze_scale_factor='0', autovacuum_analyze_threshold='10000');


--
-- Name: stragglers; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.stragglers (
    gid uuid NOT NULL,
    incarnation uuid NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');


--
-- Name: undecided; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.undecided (
    gid uuid NOT NULL,
    incarnation uuid NOT NULL,
    branches text NOT NULL,
    details text DEFAULT ''::text NOT NULL,
    format smallint DEFAULT 1 NOT NULL,
    began_at timestamp with time zone NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');


--
-- Data for Name: addresses; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.addresses (address, server_started_at) FROM stdin;
127.0.0.1:23407	2027-01-05 12:53:44.176901+00
\.


--
-- Data for Name: audit; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.audit (number, at, kind, begun, who, origin, act, target, reason, plan, state_before, state_after, result, incarnation, previous, hash) FROM stdin;
1	2027-01-05 12:53:45.377863+00	begun	\N	root@web-1	127.0.0.1:57202 grpc	drain	reports	maintenance	Drain the participants of reports: they take no new branches\n- ask beceba41-4b2c-40f5-a31a-d74937e3564e to take no new branches, for all of its resources\nrisk: a transaction that needs one of their resources aborts, unless another participant serves that resource\nhash: 552940ec2c8019cd4ec756a0b789b2b4ff47c7303cad1df1e8ae4921f998ccf8	{"participants":[{"instance":"beceba41-4b2c-40f5-a31a-d74937e3564e","draining":false}]}			01a2e5e9-a7b8-7649-acca-98b900ae60a3	\\x0000000000000000000000000000000000000000000000000000000000000000	\\xc692b72f80970f4d84f982c4fba0a5807a9df06a9af1c1dffc8ec57869c27ff1
2	2027-01-05 12:53:45.396936+00	done	1	root@web-1	127.0.0.1:57202 grpc	drain	reports	maintenance		{"participants":[{"instance":"beceba41-4b2c-40f5-a31a-d74937e3564e","draining":false}]}	{"participants":[{"instance":"beceba41-4b2c-40f5-a31a-d74937e3564e","draining":true}]}	1 participant was asked to take no new branches	01a2e5e9-a7b8-7649-acca-98b900ae60a3	\\xc692b72f80970f4d84f982c4fba0a5807a9df06a9af1c1dffc8ec57869c27ff1	\\xeeced6c89de4d15ff98f14b2f2c57425cf8c3dde12d0a84cc394d56bb786decc
\.


--
-- Data for Name: decisions; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format, decided_at) FROM stdin;
01a2e5e9-a8ce-77fa-9553-894443d26991	01a2e5e9-a7b8-7649-acca-98b900ae60a3	1	commit	\N	\N	[{"branch":"6a7e3a39a8bface1","resource":"orders","instance":"33249538-cc67-4500-9346-82580b748237","marker":false,"execution":"761","anchor":"7727305973592848075/00000001/0/12AAC70"},{"branch":"6a7e3aa8e9be0063","resource":"reports","instance":"beceba41-4b2c-40f5-a31a-d74937e3564e","marker":false,"execution":"762","anchor":"7727305973592848075/+00000001/0/12AAAF8"},{"branch":"6a7e3af27b20c9af","resource":"stock","instance":"af3b6182-28ac-4615-b36e-1edfb31f17df","marker":false,"execution":"10528909326709039269","anchor":"0aba0e3f090711f2b35c02fc00000001/1"}]	{"name":"report","labels":{"login":"me","pactum.order":"unlimited:6a7e3a39a8bface1,6a7e3aa8e9be0063,6a7e3af27b20c9af"}}	1	2027-01-05 12:53:45.32503+00
\.


--
-- Data for Name: events; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.events (id, at, kind, incarnation, who, detail) FROM stdin;
\.


--
-- Data for Name: heuristics; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.heuristics (gid, branch, incarnation, resource, instance, marker, outcome, recorded_at) FROM stdin;
\.


--
-- Data for Name: incarnations; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.incarnations (id, address, started_at, ended_at, recovered_at, doubted) FROM stdin;
01a2e5e9-a7b8-7649-acca-98b900ae60a3		2027-01-05 12:53:45.053751+00	\N	\N	f
\.


--
-- Data for Name: log_state; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.log_state (only_row, cluster, floor, created_at, system_identifier, timeline, switches, absent_doubted, objects) FROM stdin;
t	d08b51302187	00000000-0000-0000-0000-000000000000	2027-01-05 12:53:44.959277+00	7727305973592848075	1	0	f	16387/16400/16412/16436
\.


--
-- Data for Name: migrations; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.migrations (version, description, installed_on, success, checksum, execution_time) FROM stdin;
1	log	2027-01-05 12:53:44.959277+00	t	\\xc51784b6974735503bf1c77efbfd5954bdb199d5e8296b67dd1e74aa7aad4c835c441575f71f96b8f23a44e160926245	10898954
2	doubt	2027-01-05 12:53:44.97067+00	t	\\x4012d4b2ac919337cf230716d6a4ec2eee24490191356468d358e5e6f5062b8a987794591b60a8c03b9b50253b1ea681	4713624
3	audit	2027-01-05 12:53:44.975655+00	t	\\x35e5a313b43fb661129696a641a33534ed7554598e934a56e988e381e9bbfb197f398cfbde3c968cfa6f21e5c3417c66	6313581
4	objects	2027-01-05 12:53:44.982353+00	t	\\x34465485fbadcdf910e138b33712e63d184a7a5a05b742b5410b9af26b9b371e27990eb37b28dde7eef88292d2609e68	901636
\.


--
-- Data for Name: notes; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.notes (name, content, written_at) FROM stdin;
node/01a2e5e9a7b1725faa692a70a90caef5	\\x0a310a0b7765622d312f313430373612057765622d311a07676174657761792205302e362e30320b08d9cff3d90610c1fcb004121001a2e5e9a7b87649acca98b900ae60a31801226e0a1033249538cc674500934682580b74823712066f72646572731a0f3132372e302e302e313a323334303722410a0b7765622d312f313430373612057765622d311a0b7061727469636970616e74221170616374756d2d727573742f302e362e30320b08d9cff3d906109bb98c5a22710a10beceba414b2c40f5a31ad74937e3564e12077265706f7274731a0f3132372e302e302e313a323334303722410a0b7765622d312f313430373612057765622d311a0b7061727469636970616e74221170616374756d2d727573742f302e362e30320b08d9cff3d90610b98dfd582801226d0a10af3b618228ac4615b36e1edfb31f17df120573746f636b1a0f3132372e302e302e313a323635373122410a0b7765622d312f313430373612057765622d311a0b7061727469636970616e74221170616374756d2d727573742f302e362e30320b08d9cff3d90610e6e5ca4232ec010a0f647261696e65643a7265706f7274731207647261696e6564180222077265706f7274732a0f3132372e302e302e313a3233343037320608f8cff3d9063a4b7265706f7274732074616b6573206e6f206e6577207472616e73616374696f6e732c206265636175736520616c6c20697473207061727469636970616e74732061726520647261696e6564425f7768656e20697473206d61696e74656e616e6365206973206f7665722c2072756e206070616374756d207061727469636970616e7420726573756d65207265706f7274736020776865726520796f75206861766520647261696e6564206974	2027-01-05 12:54:17.558518+00
\.


--
-- Data for Name: progress; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.progress (incarnation, beats, finished_through) FROM stdin;
01a2e5e9-a7b8-7649-acca-98b900ae60a3	39	36
\.


--
-- Data for Name: stragglers; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.stragglers (gid, incarnation) FROM stdin;
\.


--
-- Data for Name: undecided; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.undecided (gid, incarnation, branches, details, format, began_at) FROM stdin;
\.


--
-- Name: events_id_seq; Type: SEQUENCE SET; Schema: pactum; Owner: -
--

SELECT pg_catalog.setval('pactum.events_id_seq', 1, false);


--
-- Name: addresses addresses_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.addresses
    ADD CONSTRAINT addresses_pkey PRIMARY KEY (address);


--
-- Name: audit audit_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.audit
    ADD CONSTRAINT audit_pkey PRIMARY KEY (number);


--
-- Name: decisions decisions_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.decisions
    ADD CONSTRAINT decisions_pkey PRIMARY KEY (gid);


--
-- Name: events events_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.events
    ADD CONSTRAINT events_pkey PRIMARY KEY (id);


--
-- Name: heuristics heuristics_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.heuristics
    ADD CONSTRAINT heuristics_pkey PRIMARY KEY (gid, branch);


--
-- Name: incarnations incarnations_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.incarnations
    ADD CONSTRAINT incarnations_pkey PRIMARY KEY (id);


--
-- Name: log_state log_state_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.log_state
    ADD CONSTRAINT log_state_pkey PRIMARY KEY (only_row);


--
-- Name: migrations migrations_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.migrations
    ADD CONSTRAINT migrations_pkey PRIMARY KEY (version);


--
-- Name: notes notes_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.notes
    ADD CONSTRAINT notes_pkey PRIMARY KEY (name);


--
-- Name: progress progress_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.progress
    ADD CONSTRAINT progress_pkey PRIMARY KEY (incarnation);


--
-- Name: stragglers stragglers_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.stragglers
    ADD CONSTRAINT stragglers_pkey PRIMARY KEY (gid);


--
-- Name: undecided undecided_pkey; Type: CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.undecided
    ADD CONSTRAINT undecided_pkey PRIMARY KEY (gid);


--
-- Name: audit_beginnings; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX audit_beginnings ON pactum.audit USING btree (number) WHERE ((kind = 'begun'::text) AND (incarnation IS NOT NULL));


--
-- Name: audit_ends; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX audit_ends ON pactum.audit USING btree (begun) WHERE (begun IS NOT NULL);


--
-- Name: decisions_to_recover; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX decisions_to_recover ON pactum.decisions USING btree (incarnation, number) WHERE (number > 0);


--
-- Name: incarnations_doubted; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX incarnations_doubted ON pactum.incarnations USING btree (id) WHERE doubted;


--
-- Name: incarnations_to_watch; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX incarnations_to_watch ON pactum.incarnations USING btree (id) WHERE (recovered_at IS NULL);


--
-- Name: stragglers_to_recover; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX stragglers_to_recover ON pactum.stragglers USING btree (incarnation);


--
-- Name: undecided_by_owner; Type: INDEX; Schema: pactum; Owner: -
--

CREATE INDEX undecided_by_owner ON pactum.undecided USING btree (incarnation);


--
-- Name: audit audit_is_a_chain; Type: TRIGGER; Schema: pactum; Owner: -
--

CREATE TRIGGER audit_is_a_chain BEFORE INSERT ON pactum.audit FOR EACH ROW EXECUTE FUNCTION pactum.audit_takes_the_next();


--
-- Name: audit audit_is_only_added_to; Type: TRIGGER; Schema: pactum; Owner: -
--

CREATE TRIGGER audit_is_only_added_to BEFORE DELETE OR UPDATE OR TRUNCATE ON pactum.audit FOR EACH STATEMENT EXECUTE FUNCTION pactum.audit_refuses_change();

ALTER TABLE pactum.audit ENABLE ALWAYS TRIGGER audit_is_only_added_to;


--
-- Name: progress progress_incarnation_fkey; Type: FK CONSTRAINT; Schema: pactum; Owner: -
--

ALTER TABLE ONLY pactum.progress
    ADD CONSTRAINT progress_incarnation_fkey FOREIGN KEY (incarnation) REFERENCES pactum.incarnations(id) ON DELETE CASCADE;


--
-- PostgreSQL database dump complete
--



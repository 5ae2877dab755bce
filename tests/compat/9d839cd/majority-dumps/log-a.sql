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
    IF new.number <> coalesce(last_number, (SELECT s.audit_from FROM pactum.log_state s), 0) + 1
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
    ballot bigint,
    promised bigint,
    CONSTRAINT ballots_are_promised CHECK ((COALESCE(ballot, (0)::bigint) <= COALESCE(promised, (0)::bigint))),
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
    voters text[],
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
    servers smallint,
    audit_from bigint,
    CONSTRAINT a_log_has_servers CHECK (((servers > 0) AND (audit_from >= 0))),
    CONSTRAINT a_timeline_is_of_a_system CHECK (((system_identifier IS NULL) = (timeline IS NULL))),
    CONSTRAINT exactly_members_number_their_audit CHECK (((servers IS NULL) = (audit_from IS NULL))),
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
-- Name: progress; Type: TABLE; Schema: pactum; Owner: -
--

CREATE TABLE pactum.progress (
    incarnation uuid NOT NULL,
    beats bigint DEFAULT 0 NOT NULL,
    finished_through bigint DEFAULT 0 NOT NULL,
    is_vote boolean NOT NULL,
    binds_votes boolean NOT NULL,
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
-- Data for Name: audit; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.audit (number, at, kind, begun, who, origin, act, target, reason, plan, state_before, state_after, result, incarnation, previous, hash) FROM stdin;
1	2026-12-25 01:39:38.092507+00	begun	\N	root@vm	127.0.0.1:58444 grpc	resolve	01a2aada-7f5f-7baf-a284-498133febb54	sample: Jürgen's abort	Resolve 01a2aada-7f5f-7baf-a284-498133febb54 (transfer): abort this transaction\n- write abort to the log; if a decision is there by then, carry out that one\n- bank-a (branch 5ee5386ea10336b5) rolls back as soon as it gets the decision (its database cannot tell)\n- bank-b (branch 7f426d951fd0face) rolls back as soon as it gets the decision (its database cannot tell)\nrisk: its coordinator is running and may be about to commit it: the application would then get the answer aborted\nhash: 3809e4114e30a9b04d5edf211ffd015a0afb911caf5372953e083698c9e30300	{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"undecided","decision":null,"quarantine":"","branches":[{"branch":"5ee5386ea10336b5","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"7f426d951fd0face","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}			01a2aada-5a6e-7082-bf19-9e77d293dbbb	\\x0000000000000000000000000000000000000000000000000000000000000000	\\xe198b673ce11fe6baf03d22b8bb6fa88cfa885f605e6e001905ad50bcff299da
2	2026-12-25 01:39:38.185273+00	done	1	root@vm	127.0.0.1:58444 grpc	resolve	01a2aada-7f5f-7baf-a284-498133febb54	sample: Jürgen's abort		{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"undecided","decision":null,"quarantine":"","branches":[{"branch":"5ee5386ea10336b5","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"7f426d951fd0face","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}	{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"aborted","decision":"abort","quarantine":"","branches":[{"branch":"5ee5386ea10336b5","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"7f426d951fd0face","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}	it is aborted	01a2aada-5a6e-7082-bf19-9e77d293dbbb	\\xe198b673ce11fe6baf03d22b8bb6fa88cfa885f605e6e001905ad50bcff299da	\\x2bb91215e49642d776f19139caf07a25afdf7512047858f2998a552cf4f3ad56
3	2026-12-25 01:39:44.919002+00	begun	\N	root@vm	127.0.0.1:58456 grpc	resolve	01a2aada-9a2b-79fa-87f8-96faf16138f6	sample: Jürgen's abort	Resolve 01a2aada-9a2b-79fa-87f8-96faf16138f6 (transfer): abort this transaction\n- write abort to the log; if a decision is there by then, carry out that one\n- bank-a (branch 43b4fcd2f0f8771d) rolls back as soon as it gets the decision (its database cannot tell)\n- bank-b (branch 70c3c2b9d212bc45) rolls back as soon as it gets the decision (its database cannot tell)\nrisk: its coordinator is running and may be about to commit it: the application would then get the answer aborted\nhash: 8baab0d512739829463c6d5fad83db5c21c8aecfe372b0d56bdb4aa462f49300	{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"undecided","decision":null,"quarantine":"","branches":[{"branch":"43b4fcd2f0f8771d","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"70c3c2b9d212bc45","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}			01a2aada-5a6e-7082-bf19-9e77d293dbbb	\\x2bb91215e49642d776f19139caf07a25afdf7512047858f2998a552cf4f3ad56	\\x3df21b2a1823d795b1558da3eb18946e51166fb83dd71d7750fe575874fc1862
4	2026-12-25 01:39:44.987524+00	done	3	root@vm	127.0.0.1:58456 grpc	resolve	01a2aada-9a2b-79fa-87f8-96faf16138f6	sample: Jürgen's abort		{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"undecided","decision":null,"quarantine":"","branches":[{"branch":"43b4fcd2f0f8771d","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"70c3c2b9d212bc45","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}	{"incarnation":"01a2aada-5a6e-7082-bf19-9e77d293dbbb","state":"aborted","decision":"abort","quarantine":"","branches":[{"branch":"43b4fcd2f0f8771d","resource":"bank-a","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""},{"branch":"70c3c2b9d212bc45","resource":"bank-b","presence":"unknown","prepared":"","anchor":"","decided":"","heuristic":""}]}	it is aborted	01a2aada-5a6e-7082-bf19-9e77d293dbbb	\\x3df21b2a1823d795b1558da3eb18946e51166fb83dd71d7750fe575874fc1862	\\xbf17ee1c0c6f4bfd85987d7285ebe9cc62838b01d5fa1f007ae5964db6044e51
\.


--
-- Data for Name: decisions; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.decisions (gid, incarnation, number, decision, reason_kind, reason_message, branches, details, format, decided_at, ballot, promised) FROM stdin;
01a2aada-6ac8-7bcf-bb00-caac80d5ee3e	01a2aada-5a6e-7082-bf19-9e77d293dbbb	1	commit	\N	\N	[{"branch":"520bc76813ccac48","resource":"bank-a","instance":"d2fb6d2e-8dff-d3ad-4ed9-e2155ee2c6c1","marker":false,"execution":"759","anchor":"7723049517802463866/00000001/0/65DB80"},{"branch":"a2ec09933837b6a3","resource":"bank-b","instance":"d2fb6d2e-8dff-d3ad-4ed9-e2155ee2c6c1","marker":false,"execution":"760","anchor":"7723049517802463866/00000001/0/65DCE8"}]	{"name":"transfer","labels":{"account":"0"}}	1	2026-12-25 01:39:30.775627+00	\N	\N
01a2aada-6c35-7af6-9561-23f253c2f13c	01a2aada-5a6e-7082-bf19-9e77d293dbbb	2	commit	\N	\N	[{"branch":"b4092dd8c8c4d314","resource":"bank-b","instance":"95094596-5148-0e0f-e1b0-cf914bb1edf6","marker":false,"execution":"762","anchor":"7723049517802463866/00000001/0/65DF40"},{"branch":"fd58a3b1569f3248","resource":"bank-a","instance":"95094596-5148-0e0f-e1b0-cf914bb1edf6","marker":false,"execution":"761","anchor":"7723049517802463866/00000001/0/65E0C0"}]	{"name":"transfer","labels":{"account":"2"}}	1	2026-12-25 01:39:31.254338+00	\N	\N
01a2aada-6d8e-7b2a-a007-e82e089bc04a	01a2aada-5a6e-7082-bf19-9e77d293dbbb	3	commit	\N	\N	[{"branch":"22a60bfe1cb6bdaa","resource":"bank-a","instance":"fb954f20-9efa-0aae-1cbd-32f1efef1175","marker":false,"execution":"763","anchor":"7723049517802463866/00000001/0/65E480"},{"branch":"572ad4fa77cc5314","resource":"bank-b","instance":"fb954f20-9efa-0aae-1cbd-32f1efef1175","marker":false,"execution":"764","anchor":"7723049517802463866/00000001/0/65E318"}]	{"name":"transfer","labels":{"account":"1"}}	1	2026-12-25 01:39:31.760202+00	\N	\N
01a2aada-7f5f-7baf-a284-498133febb54	01a2aada-5a6e-7082-bf19-9e77d293dbbb	0	abort	resolved	sample: Jürgen's abort	\N	{"name":"transfer","labels":{"account":"5"}}	1	2026-12-25 01:39:38.10479+00	1	1
01a2aada-9a2b-79fa-87f8-96faf16138f6	01a2aada-5a6e-7082-bf19-9e77d293dbbb	0	abort	resolved	sample: Jürgen's abort	\N	{"name":"transfer","labels":{"account":"5"}}	1	2026-12-25 01:39:44.928088+00	1	1
01a2aadb-1c5f-7bb8-a7bb-a02887f370b0	01a2aada-d91b-73bb-8095-9dab4f494916	1	commit	\N	\N	[{"branch":"25fb0bb5cfa3465d","resource":"bank-b","instance":"4be78e7c-31a6-205c-c91d-a3da8eacc808","marker":false,"execution":"770","anchor":"7723049517802463866/00000001/0/65EA78"},{"branch":"c15b540e3276feea","resource":"bank-a","instance":"4be78e7c-31a6-205c-c91d-a3da8eacc808","marker":false,"execution":"769","anchor":"7723049517802463866/00000001/0/65E910"}]	{"name":"transfer","labels":{"account":"98"}}	1	2026-12-25 01:40:16.374533+00	\N	\N
01a2aadb-76b3-7086-86ee-7d0f99b3816f	01a2aada-d91b-73bb-8095-9dab4f494916	2	commit	\N	\N	[{"branch":"7c38c3f9926c9a7d","resource":"bank-b","instance":"5a5e8ccd-7d3b-48cf-76d6-08a2f442b994","marker":false,"execution":"773","anchor":"7723049517802463866/00000001/0/65EF18"},{"branch":"b026d8fc10455c15","resource":"bank-a","instance":"5a5e8ccd-7d3b-48cf-76d6-08a2f442b994","marker":false,"execution":"772","anchor":"7723049517802463866/00000001/0/65EDB0"}]	{"name":"transfer","labels":{"account":"99"}}	1	2026-12-25 01:40:39.770346+00	\N	\N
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
01a2aadb-1c5f-7bb8-a7bb-a02887f370b0	2736794074058278493	01a2aada-d91b-73bb-8095-9dab4f494916	bank-b	4be78e7c-31a6-205c-c91d-a3da8eacc808	f	aborted	2026-12-25 01:40:27.716732+00
\.


--
-- Data for Name: incarnations; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.incarnations (id, address, started_at, ended_at, recovered_at, doubted, voters) FROM stdin;
01a2aada-d91b-73bb-8095-9dab4f494916	127.0.0.1:56302	2026-12-25 01:39:58.887932+00	\N	\N	f	{}
01a2aada-5a6e-7082-bf19-9e77d293dbbb	127.0.0.1:56302	2026-12-25 01:39:26.457127+00	2026-12-25 01:39:58.828123+00	2026-12-25 01:39:59.175821+00	f	{7723050190550331936/1/16384/16394/16406/16430/0,7723050213869486730/1/16384/16394/16406/16430/0,7723050367438595574/1/16384/16394/16406/16430/1}
\.


--
-- Data for Name: log_state; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.log_state (only_row, cluster, floor, created_at, system_identifier, timeline, switches, absent_doubted, objects, servers, audit_from) FROM stdin;
t	031a10001c38	00000000-0000-0000-0000-000000000000	2026-12-25 01:39:25.803141+00	7723050190550331936	1	0	t	16384/16394/16406/16430	3	0
\.


--
-- Data for Name: migrations; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.migrations (version, description, installed_on, success, checksum, execution_time) FROM stdin;
1	log	2026-12-25 01:39:25.803141+00	t	\\xc51784b6974735503bf1c77efbfd5954bdb199d5e8296b67dd1e74aa7aad4c835c441575f71f96b8f23a44e160926245	131257918
2	doubt	2026-12-25 01:39:25.938725+00	t	\\x4012d4b2ac919337cf230716d6a4ec2eee24490191356468d358e5e6f5062b8a987794591b60a8c03b9b50253b1ea681	65486367
3	audit	2026-12-25 01:39:26.003378+00	t	\\x35e5a313b43fb661129696a641a33534ed7554598e934a56e988e381e9bbfb197f398cfbde3c968cfa6f21e5c3417c66	74547030
4	objects	2026-12-25 01:39:26.078648+00	t	\\x34465485fbadcdf910e138b33712e63d184a7a5a05b742b5410b9af26b9b371e27990eb37b28dde7eef88292d2609e68	34992166
5	votes	2026-12-25 01:39:26.114976+00	t	\\x9f89925ddbce7b1be6ec117bccf1f7222e2a91f6b75ba3fd664a609a9867133d985e86498d2cebb33ee17fc879d23f9c	30176445
6	voters	2026-12-25 01:39:26.146251+00	t	\\xb4d0a12a7fbaed70e54c7f691725fdaa8ff8dbee764a56b4ee3e6458a670b7ef6f3f51cfc863ec7e6878beac94588691	26775516
\.


--
-- Data for Name: progress; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.progress (incarnation, beats, finished_through, is_vote, binds_votes) FROM stdin;
01a2aada-d91b-73bb-8095-9dab4f494916	47	2	t	t
01a2aada-5a6e-7082-bf19-9e77d293dbbb	34	3	t	t
\.


--
-- Data for Name: stragglers; Type: TABLE DATA; Schema: pactum; Owner: -
--

COPY pactum.stragglers (gid, incarnation) FROM stdin;
01a2aadb-76b3-7086-86ee-7d0f99b3816f	01a2aada-d91b-73bb-8095-9dab4f494916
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



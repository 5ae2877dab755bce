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

INSERT INTO pactum.addresses VALUES ('127.0.0.1:20457', '2027-01-01 22:47:43.03839+00');


--
-- Data for Name: audit; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.audit VALUES (1, '2027-01-01 22:48:10.577364+00', 'begun', NULL, 'nobody@web-1', '127.0.0.1:38160 grpc', 'unblock-all', 'branches_failing:shelf', 'sample', 'Unblock 1 transaction: commit their other branches before shelf
- commit the branches that wait for their turn, which frees their locks; go on sending the commit to shelf
risk: until the commits reach shelf, other transactions can read the old rows there, and lose an update
hash: 91f7c77e22954d72479a5d70620fc883b0c5029b88405cc664132db3be17b297', '{"cause":"branches at shelf cannot be finished: its hook `commit` failed with OSError: the shelf is jammed","heuristics":[],"host":"","targets":["01a2d370-30d7-7e81-8c07-c24c055701a1 orders 4f0f58d33b9eff48"]}', '', '', '01a2d370-0666-746c-a28b-561470bd8670', '\x0000000000000000000000000000000000000000000000000000000000000000', '\x7eaa41e7dc9381a02d81a7540f29b59e9d0b81747270b315d9d5ccf33a152879');
INSERT INTO pactum.audit VALUES (2, '2027-01-01 22:48:10.655758+00', 'done', 1, 'nobody@web-1', '127.0.0.1:38160 grpc', 'unblock-all', 'branches_failing:shelf', 'sample', '', '{"cause":"branches at shelf cannot be finished: its hook `commit` failed with OSError: the shelf is jammed","heuristics":[],"host":"","targets":["01a2d370-30d7-7e81-8c07-c24c055701a1 orders 4f0f58d33b9eff48"]}', '{"not_done":{}}', 'done for 1 transaction', '01a2d370-0666-746c-a28b-561470bd8670', '\x7eaa41e7dc9381a02d81a7540f29b59e9d0b81747270b315d9d5ccf33a152879', '\xade60e4a1e70c84e642c337e75b71f2fd78981faec93c62e0eb20d0044f35fe4');
INSERT INTO pactum.audit VALUES (3, '2027-01-01 22:48:10.854685+00', 'begun', NULL, 'nobody@web-1', '127.0.0.1:38172 grpc', 'dismiss', 'process_vanished:web-1/19814', 'sample', 'Dismiss process_vanished:web-1/19814
- stop listing the problem; the audit still shows it
risk: 
hash: 8607f3a7cdcd7f207ac02c4c4d72b6031a447b21d694ef45f43ca03cbf152701', '{"cause":"the service web-1/19814 has ended or lost its connection without stopping, and nothing has replaced it","heuristics":[],"host":"web-1","targets":["vanished/web-1/19814"]}', '', '', '01a2d370-0666-746c-a28b-561470bd8670', '\xade60e4a1e70c84e642c337e75b71f2fd78981faec93c62e0eb20d0044f35fe4', '\x40e00960cac27adf472192b20741bbe02ed57d6679cae02cab271ba15d0c5de1');
INSERT INTO pactum.audit VALUES (4, '2027-01-01 22:48:10.858913+00', 'done', 3, 'nobody@web-1', '127.0.0.1:38172 grpc', 'dismiss', 'process_vanished:web-1/19814', 'sample', '', '{"cause":"the service web-1/19814 has ended or lost its connection without stopping, and nothing has replaced it","heuristics":[],"host":"web-1","targets":["vanished/web-1/19814"]}', '{"not_done":{}}', 'the problem is dismissed', '01a2d370-0666-746c-a28b-561470bd8670', '\x40e00960cac27adf472192b20741bbe02ed57d6679cae02cab271ba15d0c5de1', '\xb9e17c0bd08cb458ab795f816e55e78876427e2f18d84948c03ec551c271db82');


--
-- Data for Name: decisions; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.decisions VALUES ('01a2d370-30d7-7e81-8c07-c24c055701a1', '01a2d370-0666-746c-a28b-561470bd8670', 1, 'commit', NULL, NULL, '[{"branch":"4f0f58d33b9eff48","resource":"orders","instance":"ebda0b36-688e-b75f-2a40-11aaf56396d1","marker":false,"execution":"794","anchor":"7725974687624883314/00000001/0/16C8D70"},{"branch":"c596c83df14efdf4","resource":"shelf","instance":"ebda0b36-688e-b75f-2a40-11aaf56396d1","marker":false,"execution":"store","anchor":"pactum_store_01a2d37030847f0bb437b40a0db336b6"}]', '{"name":"sale","labels":{"pactum.order":"unlimited:4f0f58d33b9eff48,c596c83df14efdf4"}}', 1, '2027-01-01 22:47:54.948322+00');


--
-- Data for Name: events; Type: TABLE DATA; Schema: pactum; Owner: -
--



--
-- Data for Name: heuristics; Type: TABLE DATA; Schema: pactum; Owner: -
--



--
-- Data for Name: incarnations; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.incarnations VALUES ('01a2d370-0666-746c-a28b-561470bd8670', '127.0.0.1:18266', '2027-01-01 22:47:44.10019+00', NULL, NULL, false);
INSERT INTO pactum.incarnations VALUES ('01a2d370-19f2-755b-b9e0-45d7181868bb', '127.0.0.1:29597', '2027-01-01 22:47:49.113978+00', '2027-01-01 22:47:56.235449+00', '2027-01-01 22:47:56.318199+00', false);


--
-- Data for Name: log_state; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.log_state VALUES (true, '3d550f574257', '00000000-0000-0000-0000-000000000000', '2027-01-01 22:47:43.820928+00', 7725974687624883314, 1, 0, false, '16384/16400/16412/16436');


--
-- Data for Name: migrations; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.migrations VALUES (1, 'log', '2027-01-01 22:47:43.820928+00', true, '\xc51784b6974735503bf1c77efbfd5954bdb199d5e8296b67dd1e74aa7aad4c835c441575f71f96b8f23a44e160926245', 25349474);
INSERT INTO pactum.migrations VALUES (2, 'doubt', '2027-01-01 22:47:43.847003+00', true, '\x4012d4b2ac919337cf230716d6a4ec2eee24490191356468d358e5e6f5062b8a987794591b60a8c03b9b50253b1ea681', 13564599);
INSERT INTO pactum.migrations VALUES (3, 'audit', '2027-01-01 22:47:43.861025+00', true, '\x35e5a313b43fb661129696a641a33534ed7554598e934a56e988e381e9bbfb197f398cfbde3c968cfa6f21e5c3417c66', 17987862);
INSERT INTO pactum.migrations VALUES (4, 'objects', '2027-01-01 22:47:43.879431+00', true, '\x34465485fbadcdf910e138b33712e63d184a7a5a05b742b5410b9af26b9b371e27990eb37b28dde7eef88292d2609e68', 1103185);


--
-- Data for Name: notes; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.notes VALUES ('vanished/web-1/19814', '\x', '2027-01-01 22:48:10.857278+00');
INSERT INTO pactum.notes VALUES ('vanished/web-1/19755', '\x0a420a0b7765622d312f313937353512057765622d311a0b7061727469636970616e74221170616374756d20666f7220507974686f6e320c0891dae0d90610a2948bb603120b0899dae0d9061091c0df7a220b0a0762696c6c696e6710012a1a0a0762696c6c696e67120f3132372e302e302e313a3230343537', '2027-01-01 22:47:54.522394+00');
INSERT INTO pactum.notes VALUES ('node/01a2d37019e975208c1d3f6bc97c2cd6', '\x', '2027-01-01 22:47:56.53185+00');
INSERT INTO pactum.notes VALUES ('vanished/web-1/19878', '\x0a470a0b7765622d312f313938373812057765622d311a0b636f6f7264696e61746f722205302e342e302a0f3132372e302e302e313a3239353937320c0894dae0d90610e4f5f7cc03120c089cdae0d90610e8aaa7fd011802', '2027-01-01 22:47:56.53185+00');
INSERT INTO pactum.notes VALUES ('mark/rows_suspect:shelf/01a2d370-30d7-7e81-8c07-c24c055701a1', '\x0a12726f77735f737573706563743a7368656c66120c726f77735f73757370656374180322057368656c66320c08aadae0d90610eca6d5ad023a83017472616e73616374696f6e2030316132643337302d333064372d376538312d386330372d6332346330353537303161312068617320636f6d6d6974746564206f7574206f66206f726465722c20776974686f75742077616974696e6720666f72207368656c663a20616e20757064617465207468657265206d6179206265206c6f7374428701636865636b2074686520726f77732074686174207468657365207472616e73616374696f6e732068617665206368616e6765642c20616e6420736574207468656d2072696768743b207468656e206070616374756d2070726f626c656d206469736d69737320726f77735f737573706563743a7368656c66202d2d726561736f6e205445585460480152260a240a1001a2d3700666746ca28b561470bd8670121001a2d37030d77e818c07c24c055701a1', '2027-01-01 22:48:10.739575+00');
INSERT INTO pactum.notes VALUES ('node/01a2d3700662753e86837177f89679c7', '\x0a470a0b7765622d312f313937333312057765622d311a0b636f6f7264696e61746f722205302e342e302a0f3132372e302e302e313a3138323636320c088fdae0d90610fde6c3ce03121001a2d3700666746ca28b561470bd86701801225f0a10ebda0b36688eb75f2a4011aaf56396d112076172636869766522420a0b7765622d312f313939343312057765622d311a0b7061727469636970616e74221170616374756d20666f7220507974686f6e320c089adae0d90610e0a3829703226f0a10ebda0b36688eb75f2a4011aaf56396d112066f72646572731a0f3132372e302e302e313a323034353722420a0b7765622d312f313939343312057765622d311a0b7061727469636970616e74221170616374756d20666f7220507974686f6e320c089adae0d90610e0a3829703225d0a10ebda0b36688eb75f2a4011aaf56396d112057368656c6622420a0b7765622d312f313939343312057765622d311a0b7061727469636970616e74221170616374756d20666f7220507974686f6e320c089adae0d90610e0a38297032ae8010a1564617461626173655f646f776e3a61726368697665120d64617461626173655f646f776e1803220761726368697665320c08b4dae0d90610e4d3b5bd013a4f6172636869766520697320646f776e3a2069747320686f6f6b20607265636f76657260206661696c65642077697468204f534572726f723a207468652061726368697665206973206f66666c696e6542567374617274207468652064617461626173652c206f722072657061697220746865206e6574776f726b20746f2069742e205472616e73616374696f6e73207468656e20676f206f6e206279207468656d73656c76657332b1020a166272616e636865735f6661696c696e673a7368656c6612106272616e636865735f6661696c696e67180322057368656c663206089adae0d9063a5f6272616e63686573206174207368656c662063616e6e6f742062652066696e69736865643a2069747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d656442890172656d6f766520746865206361757365207468617420746865206572726f72206e616d65732e2050616374756d206b6565707320747279696e672c20616e64206070616374756d2070726f626c656d207265747279206272616e636865735f6661696c696e673a7368656c66202d2d726561736f6e205445585460207472696573206174206f6e636548015a05726574727932ce020a12726f77735f737573706563743a7368656c66120c726f77735f73757370656374180322057368656c66320608aadae0d9063a83017472616e73616374696f6e2030316132643337302d333064372d376538312d386330372d6332346330353537303161312068617320636f6d6d6974746564206f7574206f66206f726465722c20776974686f75742077616974696e6720666f72207368656c663a20616e20757064617465207468657265206d6179206265206c6f7374428701636865636b2074686520726f77732074686174207468657365207472616e73616374696f6e732068617665206368616e6765642c20616e6420736574207468656d2072696768743b207468656e206070616374756d2070726f626c656d206469736d69737320726f77735f737573706563743a7368656c66202d2d726561736f6e20544558546048015a076469736d69737332e2010a1564617461626173655f646f776e3a61726368697665120d64617461626173655f646f776e1803220761726368697665320608b4dae0d9063a4f6172636869766520697320646f776e3a2069747320686f6f6b20607265636f76657260206661696c65642077697468204f534572726f723a207468652061726368697665206973206f66666c696e6542567374617274207468652064617461626173652c206f722072657061697220746865206e6574776f726b20746f2069742e205472616e73616374696f6e73207468656e20676f206f6e206279207468656d73656c76657332cc020a1c70726f636573735f76616e69736865643a7765622d312f3139373535121070726f636573735f76616e69736865641802220b7765622d312f31393735352a057765622d3132060899dae0d9063a667468652073657276696365207765622d312f31393735352068617320656e646564206f72206c6f73742069747320636f6e6e656374696f6e20776974686f75742073746f7070696e672c20616e64206e6f7468696e6720686173207265706c61636564206974428a0166696e64206f7574207768792069742068617320656e6465642c20616e6420737461727420697420616761696e2e20496620697420697320676f6e6520666f7220676f6f643a206070616374756d2070726f626c656d206469736d6973732070726f636573735f76616e69736865643a7765622d312f3139373535202d2d726561736f6e2054455854605a076469736d69737332d0020a1c70726f636573735f76616e69736865643a7765622d312f3139383738121070726f636573735f76616e69736865641802220b7765622d312f31393837382a057765622d313206089cdae0d9063a6a74686520636f6f7264696e61746f72207765622d312f31393837382068617320656e646564206f72206c6f73742069747320636f6e6e656374696f6e20776974686f75742073746f7070696e672c20616e64206e6f7468696e6720686173207265706c61636564206974428a0166696e64206f7574207768792069742068617320656e6465642c20616e6420737461727420697420616761696e2e20496620697420697320676f6e6520666f7220676f6f643a206070616374756d2070726f626c656d206469736d6973732070726f636573735f76616e69736865643a7765622d312f3139383738202d2d726561736f6e2054455854605a076469736d6973733a82010a08766f7465645f6e6f20022a0b08bcdae0d90610eeeeac4d3267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c3a8b010a08766f7465645f6e6f12076172636869766520012a0b08b2dae0d90610ebd4aa073267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c42d4140acf140a240a1001a2d3700666746ca28b561470bd8670121001a2d37073d674d2ad3526938915b06d10051a00220808041088b6b38102326b08021267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c3aad010a22092c3fc2ada5c4249112057368656c661a10ebda0b36688eb75f2a4011aaf56396d11206636f6d6d69741a360a0573746f7265122d70616374756d5f73746f72655f30316132643337303330383437663062623433376234306130646233333662362807323969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d656438014a08080110e88df9cb034280017368656c662028747269656420372074696d65733b206c617374206572726f723a2069747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65642920746f2066696e697368206974732061626f72743b206e6578742074727920696e2031734a08080110e88df9cb035a090a001205626567756e5a220a00120c707265706172652d73656e7419fcb79d30a9733d312207617263686976655a200a00120c707265706172652d73656e74192c3fc2ada5c4249122057368656c665a240a00120c707265706172652d73656e7419fcb79d30a9733d312209617474656d707420325a240a00120c707265706172652d73656e74192c3fc2ada5c424912209617474656d707420325a1a0a001205766f746564192c3fc2ada5c424912206636f6d6d69745a1a0a001205766f746564192c3fc2ada5c424912206636f6d6d69745a240a00120c707265706172652d73656e7419fcb79d30a9733d312209617474656d707420345a720a001205766f74656419fcb79d30a9733d31225e69747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c5a180a00120473656e74192c3fc2ada5c42491220561626f72745a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420325a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420345a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a750a00120866696e69736865642267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c5a090a001205626567756e5a180a00120473656e74192c3fc2ada5c42491220561626f72745a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420325a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420345a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a750a00120866696e69736865642267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c5a090a001205626567756e5a180a00120473656e74192c3fc2ada5c42491220561626f72745a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420325a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a230a00120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420345a4e0a0012066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a750a00120866696e69736865642267617263686976653a2069747320776f726b20636f756c64206e6f742062652070726570617265643a2069747320686f6f6b20607072657061726560206661696c656420776974682056616c75654572726f723a2074686520617263686976652069732066756c6c5a090a001205626567756e5a180a00120473656e74192c3fc2ada5c42491220561626f72745a530a0510a8bfa30312066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a280a0510c0cfbb22120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420325a530a0510d0beab2412066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d65645a290a0610d8b2ccef01120473656e74192c3fc2ada5c42491221061626f72742c20617474656d707420345a540a061098bd84f10112066661696c6564192c3fc2ada5c42491223969747320686f6f6b206061626f727460206661696c65642077697468204f534572726f723a20746865207368656c66206973206a616d6d6564620f3132372e302e302e313a31383236361004', '2027-01-01 22:48:32.720766+00');


--
-- Data for Name: progress; Type: TABLE DATA; Schema: pactum; Owner: -
--

INSERT INTO pactum.progress VALUES ('01a2d370-19f2-755b-b9e0-45d7181868bb', 6, 0);
INSERT INTO pactum.progress VALUES ('01a2d370-0666-746c-a28b-561470bd8670', 51, 1);


--
-- Data for Name: stragglers; Type: TABLE DATA; Schema: pactum; Owner: -
--



--
-- Data for Name: undecided; Type: TABLE DATA; Schema: pactum; Owner: -
--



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

-- What a database collects over the years. This would fail if it ran a second time.
CREATE ROLE auditor SUPERUSER;
CREATE ROLE readers;
CREATE ROLE "Mary Ann" LOGIN PASSWORD 'her-own';
GRANT readers TO "Mary Ann" GRANTED BY auditor;
ALTER ROLE "the owner" SET statement_timeout = '20s';

CREATE EXTENSION hstore;
CREATE TABLE entries (id serial PRIMARY KEY, note text, tags hstore);
INSERT INTO entries (note, tags) VALUES ('Zoë', 'a=>1'), (E'two\nlines', NULL), ('CREATE ROLE "the owner";', NULL);
GRANT SELECT ON entries TO readers;
CREATE UNLOGGED TABLE cache AS SELECT generate_series(1, 1000) AS number;
CREATE TABLE years (year int) PARTITION BY RANGE (year);
CREATE TABLE "Recent years" PARTITION OF years DEFAULT;
INSERT INTO years VALUES (2026);
CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM entries;
SELECT lo_from_bytea(0, 'a scan');

CREATE DATABASE template_books IS_TEMPLATE true;
CREATE DATABASE "old books" TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C';
\connect "old books"
SET client_encoding = 'UTF8';
CREATE TABLE authors AS SELECT 'Brontë' AS name;
ALTER DATABASE "old books" SET default_transaction_read_only = on;

ALTER SYSTEM SET work_mem = '7MB';
ALTER SYSTEM SET log_line_prefix = 'it''s %m ';
-- Version 17 has removed this setting.
ALTER SYSTEM SET old_snapshot_threshold = 60;

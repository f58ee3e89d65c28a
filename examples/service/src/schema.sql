CREATE TABLE IF NOT EXISTS accounts (id bigint PRIMARY KEY, balance bigint NOT NULL);
CREATE TABLE IF NOT EXISTS top_ups (account bigint, id bigint, cents bigint NOT NULL, PRIMARY KEY (account, id));
CREATE TABLE IF NOT EXISTS orders (id bigint PRIMARY KEY, cents bigint NOT NULL);
CREATE TABLE IF NOT EXISTS outbox (id bigserial PRIMARY KEY, message text NOT NULL, term bigint NOT NULL DEFAULT 0, receipt text);
CREATE TABLE IF NOT EXISTS prices (product bigint PRIMARY KEY, price text NOT NULL, token bigint NOT NULL, expires timestamptz NOT NULL);
CREATE TABLE IF NOT EXISTS invoices (period text, account bigint, PRIMARY KEY (period, account));

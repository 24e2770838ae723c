// A step of each deployment: creates or migrates the tables.
import pg from 'pg';
import { outbox } from 'phxqueue/postgres';

const pool = new pg.Pool({ connectionString: process.env.PHXQUEUE_POSTGRES_URL });
await outbox.install(pool);
await pool.query(`
  create table if not exists orders (id text primary key, cents integer not null);
  create table if not exists answers (order_id text, answer text, primary key (order_id, answer));
  create table if not exists entries (account text, number integer, primary key (account, number));
  create table if not exists subscribers (name text primary key, joined_at timestamptz default now(), left_at timestamptz)`);
await pool.end();

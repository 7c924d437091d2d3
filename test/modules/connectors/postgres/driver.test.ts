import { readFileSync } from 'node:fs'
import { connectAsync } from 'mqtt'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { type Clock, systemClock, systemRandom } from '../../../../src/base/time/clock.ts'
import type { Connector } from '../../../../src/connectors/contract.ts'
import { kindOf } from '../../../../src/connectors/kinds.ts'
import { probe } from '../../../../src/connectors/probe.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import type { Message } from '../../../../src/domain/message.ts'
import { type ReceivedMessage, startBroker } from '../../../../src/index.ts'
import { decodeForwarded, encodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { connectPostgres, destroyPostgres } from '../../../../src/postgres-client/postgres.ts'
import { PostgresServer, skipsPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { anyPublishes } from '../any-publish.ts'
import { connectorOf, FakeQueues, messageOf } from '../runner/rig.ts'

const retry = { delayMsMin: 10, delayMsMax: 50 }
const numbered = (count: number, from = 0): Message[] =>
  Array.from({ length: count }, (_, index) => messageOf('a', `{"n":${from + index}}`))

describe.skipIf(skipsPostgres())('the PostgreSQL connector', () => {
  let db: PostgresServer
  let authority: Authority
  beforeAll(async () => {
    authority = new Authority()
    const { cert, key } = authority.issue('server', '/CN=localhost')
    db = await PostgresServer.start({
      tls: { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') },
      settings: { synchronous_commit: 'off', wal_writer_delay: '10s' },
      hba: ['host all plain 127.0.0.1/32 password', 'host all trusted 127.0.0.1/32 trust'],
    })
    await db.query("CREATE ROLE writer LOGIN PASSWORD 'pass/word'")
  })
  afterAll(() => db?.close())

  const asWriter = () => ({ url: `postgres://writer:pass%2Fword@127.0.0.1:${db.port}/postgres` })
  const connectorFor = (table: string, columns?: object, options: object = {}): Connector =>
    connectorOf({ type: 'postgres', url: db.url, retry, out: [{ filter: '#', table, columns }], ...options })
  const countOf = async (table: string) => (await db.query(`SELECT count(*)::int FROM ${table}`))[0]!.count
  const check = async (connector: Connector) =>
    probe(await kindOf('postgres').loadDriver(), {
      connector,
      clusterId: 'c',
      clock: systemClock,
      logger: silentLogger,
    })

  /** Runs a partition whose queue has the ids 1, 2 and so on. So a second run resends the messages of the first. */
  function run(connector: Connector, messages: readonly Message[] = [], clock: Clock = systemClock) {
    const [logger, queues, { loadDriver }] = [recordingLogger(), new FakeQueues(), kindOf('postgres')]
    queues.add(...messages)
    const runner = startRunner(
      { queues, loadDriver, clusterId: 'c', clock, random: systemRandom, logger },
      connector,
      0,
    )
    onTestFinished(() => runner.stop())
    return {
      logger,
      queues,
      runner,
      drained: () =>
        until(() => expect(queues.acknowledged, runner.status().lastError?.message).toBe(queues.messages.length)),
      reports: (problem: RegExp) => until(() => expect(runner.status().lastError?.message).toMatch(problem)),
      retried: (count: number) => {
        const before = runner.status().retries
        return until(() => expect(runner.status().retries).toBeGreaterThanOrEqual(before + count))
      },
      reasons: () => queues.published.map(({ properties }) => decodeForwarded(properties).userProperties?.at(-1)?.[1]),
    }
  }

  test('brokers write messages and events to tables that their partitions create together', async () => {
    const shared = {
      type: 'postgres',
      url: db.url,
      partitions: 4,
      out: [{ filter: 'sensors/#', table: 'messages' }],
    } as const
    const events = { types: ['client.connected'], table: 'events' }
    const typed = {
      ...shared,
      partitions: 1,
      out: [{ filter: 'sensors/#', table: 'typed', columns: { n: 'payload.n' } }],
    }
    await db.query('CREATE TABLE typed (n int)')
    const broker = await startBroker({ connectors: { one: { ...shared, events }, two: shared, typed } })
    onTestFinished(() => broker.stop())
    const deadLetters: ReceivedMessage[] = []
    await broker.subscribe('$dead-letter/#', (message) => deadLetters.push(message))
    const client = await connectAsync(broker.url, { clientId: 'pump-7', protocolVersion: 5 })
    onTestFinished(() => client.endAsync(true))
    await client.publishAsync('sensors/a', 'text', { qos: 1 })
    await client.publishAsync('sensors/a', '{"n":1}', { qos: 2, retain: true })
    await until(async () => expect(await Promise.all(['messages', 'events', 'typed'].map(countOf))).toEqual([4, 1, 1]))
    const rows = await db.query('SELECT * FROM messages WHERE retain')
    const row = { id: expect.any(String), time: expect.any(Date), tenant: 'default', client_id: 'pump-7' }
    const message = {
      ...row,
      topic: 'sensors/a',
      qos: 2,
      retain: true,
      payload: Buffer.from('{"n":1}'),
      payload_json: { n: 1 },
    }
    expect(rows).toEqual([message, message])
    expect(await db.query('SELECT * FROM events')).toEqual([
      { ...row, type: 'client.connected', reason_code: 0, detail: expect.any(Object) },
    ])
    await until(() =>
      expect(deadLetters).toMatchObject([{ topic: '$dead-letter/typed', payload: Buffer.from('text') }]),
    )
  })

  test('a value that does not fit its column is a dead letter, and a column that refuses all pauses', async () => {
    await db.query('CREATE TABLE readings (n int)')
    const out = [{ filter: 't', table: 'readings', columns: { n: 'payload.n' } }]
    const broker = await startBroker({ connectors: { db: { type: 'postgres', url: db.url, out, retry } } })
    onTestFinished(() => broker.stop())
    const path = `http://127.0.0.1:${new URL(broker.addresses.api!).port}/api/v1/tenants/default/connectors/db`
    const call = async (rest = '', method = 'GET') => JSON.parse(await (await fetch(path + rest, { method })).text())
    const publish = (...values: number[]) =>
      Promise.all(values.map((n) => broker.publish('t', `{"n":${n}}`, { qos: 1 })))
    await publish(20, 21.5, 22)
    await until(async () => expect(await call()).toMatchObject({ sent: 2, storedDeadLetters: 1 }))
    const error = expect.stringContaining('the value for column "n" (integer) does not fit')
    expect((await call('/dead-letters?payload=true')).deadLetters).toMatchObject([
      { reason: 'rejected', error, message: { payload: '{"n":21.5}' } },
    ])
    await publish(23.5, 24.5, 25.5)
    const paused = { state: 'retrying', storedDeadLetters: 2, backlog: { messages: 2 } }
    await until(async () => expect(await call()).toMatchObject(paused))

    await db.query('ALTER TABLE readings ALTER n TYPE float8')
    await until(async () => expect(await countOf('readings')).toBe(4))
    expect(await call('/dead-letters/retry', 'POST')).toMatchObject({ retried: 2 })
    await until(async () => expect(await countOf('readings')).toBe(6))
    const rows = await db.query('SELECT n FROM readings ORDER BY n')
    expect(rows.map(({ n }) => n)).toEqual([20, 21.5, 22, 23.5, 24.5, 25.5])
  })

  test('any payload gives a row in the standard table, and JSON keeps its digits', async () => {
    const deep = (levels: number) => '['.repeat(levels) + ']'.repeat(levels)
    const json = [
      '{"n": 12345678901234567890.123456789}',
      '"\\\\u0000"',
      '"\\ud83d\\ude00"',
      '1e131071',
      '1e-16383',
      deep(1000),
      ' null ',
      '\ufeff{}',
      '{"a":nan}\0',
    ]
    const other = [
      '',
      'a\0b',
      '"\\u0000"',
      '{"\\ud800":1}',
      '"\\udc00\\ud800"',
      '1e131072',
      '[1e-16384]',
      '0e99999999999',
      deep(100_000),
      '\ufeff',
      '{',
      Buffer.from([0x22, 0xff, 0x22]),
    ]
    const payloads = [...json, ...other]
    const any = anyPublishes(1, 100).map(({ topic, payload, clientId }) =>
      messageOf(topic, payload, { publisher: clientId }),
    )
    const messages = [...payloads.map((payload) => messageOf("'); DROP TABLE x; --", payload)), ...any]
    const { drained, reasons } = run(connectorFor('anything'), messages)
    await drained()
    expect(reasons()).toEqual([])
    const rows = await db.query<{ topic: string; payload: Buffer; json: string | null }>(
      'SELECT topic, payload, payload_json::text AS json FROM anything ORDER BY id::int',
    )
    expect(rows.map(({ payload }, index) => payload.equals(messages[index]!.payload))).toEqual(messages.map(() => true))
    expect(rows[0]).toMatchObject({ topic: messages[0]!.topic, json: json[0] })
    expect(rows.slice(0, payloads.length).map((row) => row.json !== null)).toEqual(
      payloads.map((_, index) => index < json.length),
    )
  })

  test.each(['LATIN1', 'SQL_ASCII'])('JSON that a %s database cannot hold still gives a row', async (encoding) => {
    await db.query(`CREATE DATABASE "${encoding}" ENCODING '${encoding}' TEMPLATE template0`)
    const connector = connectorFor('m', undefined, { url: db.url.replace(/postgres$/, encoding) })
    for (let attempt = 0; attempt < 2; attempt++) {
      const { drained, runner } = run(connector, [messageOf('a', '"日\\u672c"'), messageOf('é', '1')])
      await drained()
      expect(runner.status()).toMatchObject({ sent: 2, deadLetters: 0 })
    }
  })

  test('a user with only INSERT fills the typed columns of an existing table', async () => {
    await db.query(`CREATE SCHEMA "Plant"; CREATE TYPE "Plant"."Mode" AS ENUM ('on', 'off');
      CREATE DOMAIN short AS varchar(3); CREATE DOMAIN shorter AS short CHECK (VALUE <> 'no');
      CREATE TABLE "Plant"."Read.ings" (
        serial int GENERATED ALWAYS AS IDENTITY, "Id" text UNIQUE, ms bigint, "de""vice" shorter, code char(2), big numeric, whole int,
        twice int GENERATED ALWAYS AS (2 * whole) STORED, note text NOT NULL DEFAULT 'none', mode "Plant"."Mode", tags text[],
        grid int[], at timestamptz, nested jsonb, flag smallint, unit text, correlation bytea, words tsvector);
      GRANT USAGE ON SCHEMA "Plant" TO writer; GRANT INSERT ON "Plant"."Read.ings" TO writer`)
    const fields = ['code', 'big', 'whole', 'mode', 'tags', 'grid', 'at', 'flag', 'words'].map((name) => [
      name,
      `payload.${name}`,
    ])
    const columns = {
      ...Object.fromEntries(fields),
      ...{
        Id: 'id',
        ms: 'time',
        'de"vice': 'topic[1]',
        nested: 'payload["a b"][1]',
        unit: 'userProperty[unit]',
        correlation: 'correlationData',
      },
    }
    const payload = `{"code":"ab", "big":12345678901234567890.5, "whole":21.0, "mode":"on", "tags":["a\\"b,}", null, "NULL"], "other":"\\u0000",
      "grid":[[1,2],[3,4]], "at":1700000000123, "a b":[{"]":"}"}, {"x":[1]}], "flag":true}`
    const properties = encodeForwarded({ userProperties: [['unit', '°C']], correlationData: Buffer.from([0, 255]) })
    const bad = [
      '{"whole":1.5}',
      '{"code":"abc"}',
      '{"mode":"other"}',
      '{"code":"\\u0000"}',
      '{"at":1e99}',
      '{"words":"\'"}',
      'text',
    ]
    const { drained, reasons } = run(
      connectorFor('Plant."Read.ings"', columns, { ...asWriter(), deadLetterPause: false }),
      [
        messageOf('s/p1', payload, { properties, timestamp: 5_000 * 1024 }),
        ...bad.map((each) => messageOf('s/p1', each)),
        ...['s/long', 's/no', 's'].map((topic) => messageOf(topic, '{"at":1700000000.5,"whole":null}')),
      ],
    )
    await drained()
    expect(await db.query('SELECT * FROM "Plant"."Read.ings" ORDER BY serial')).toMatchObject([
      {
        ...{
          Id: '1',
          ms: '5000',
          'de"vice': 'p1',
          code: 'ab',
          big: '12345678901234567890.5',
          whole: 21,
          twice: 42,
          note: 'none',
          mode: 'on',
        },
        ...{ tags: ['a"b,}', null, 'NULL'], at: new Date(1_700_000_000_123), nested: { x: [1] }, flag: 1, unit: '°C' },
        grid: [
          [1, 2],
          [3, 4],
        ],
        correlation: Buffer.from([0, 255]),
      },
      { 'de"vice': null, whole: null, unit: null, at: new Date(1_700_000_000_500) },
    ])
    const causes = ['22P02', '22001', '22P02', 'NUL', 'Unix time', 'tsvector', 'not JSON', '22001', '23514']
    expect(reasons()).toEqual(causes.map((cause) => expect.stringContaining(cause)))
  })

  test.each([
    ['only', '(id text, time timestamptz, n int, UNIQUE (id, time))'],
    ['second', '(serial int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, id text UNIQUE, time timestamp, n int)'],
    ['deferred', '(id text UNIQUE DEFERRABLE INITIALLY DEFERRED, time timestamptz, n int)'],
    [
      'parted',
      '(id text, time timestamptz, n int, UNIQUE (time, id)) PARTITION BY RANGE (time); CREATE SCHEMA hidden; CREATE TABLE hidden.part PARTITION OF key_parted DEFAULT',
    ],
  ])('a resent message adds no row and no dead letter: %s key', async (name, columns) => {
    await db.query(`CREATE TABLE key_${name} ${columns}; GRANT INSERT ON key_${name} TO writer`)
    const connector = connectorFor(`key_${name}`, { id: 'id', time: 'time', n: 'payload.n' }, asWriter())
    await run(connector, numbered(10)).drained()
    const { drained, runner } = run(connector, numbered(25))
    await drained()
    expect(runner.status()).toMatchObject({ sent: 25, deadLetters: 0, retries: 0, lastError: null })
    expect(await countOf(`key_${name}`)).toBe(25)
  })

  test.each([
    ['none', '', /add UNIQUE \("id"\)/],
    ['partial', 'CREATE UNIQUE INDEX ON no_partial (id) WHERE n > 0', /no unique key/],
    ['wide', 'CREATE UNIQUE INDEX ON no_wide (id, n)', /no unique key/],
  ])('the status and the log report a missing key: %s', async (name, index, problem) => {
    await db.query(`CREATE TABLE no_${name} (id text, n int); ${index}`)
    const { drained, reports, logger } = run(connectorFor(`no_${name}`, { id: 'id', n: 'payload.n' }), numbered(1))
    await reports(problem)
    await drained()
    expect(JSON.stringify(logger)).toContain('Connector table has no unique key')
  })

  test('rejected rows become dead letters and keep the order of the rest, also if there are many', async () => {
    await db.query(`CREATE TABLE strict (serial serial, id text UNIQUE, n int UNIQUE CHECK (n < 1000), long text); CREATE INDEX ON strict (long);
      CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.n = -1 THEN RAISE 'refused'; ELSIF NEW.n = -2 THEN RAISE 'custom' USING ERRCODE = 'U0001'; END IF; RETURN NEW; END $$;
      CREATE TRIGGER refuse BEFORE INSERT ON strict FOR EACH ROW EXECUTE FUNCTION refuse();
      ALTER TABLE strict ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON strict FOR INSERT WITH CHECK (n <> -3);
      GRANT INSERT ON strict TO writer; GRANT USAGE ON strict_serial_seq TO writer`)
    const long = Array.from({ length: 2_000 }, () => Math.random().toString(36)).join('')
    const { drained, reasons, runner } = run(
      connectorFor('strict', { id: 'id', n: 'payload.n', long: 'payload.long' }, asWriter()),
      [
        ...numbered(8, -3),
        ...numbered(1),
        messageOf('a', JSON.stringify({ n: 99, long })),
        ...numbered(300, 1_000),
        ...numbered(5, 5),
      ],
    )
    await drained()
    const causes = ['42501', 'U0001', 'P0001', '23505', '54000', ...Array(300).fill('23514')]
    expect(reasons()).toEqual(causes.map((code) => expect.stringContaining(`SQLSTATE ${code}`)))
    expect(await db.query('SELECT n FROM strict ORDER BY serial')).toEqual(
      Array.from({ length: 10 }, (_, n) => ({ n })),
    )
    expect(runner.status().retries).toBe(0)
  })

  test('a batch whose bad rows take longer than the timeout is finished in parts', async () => {
    await db.query('CREATE TABLE sleepy (n int CHECK (pg_sleep(0.02) IS NOT NULL AND n % 10 = 0))')
    const { drained, runner } = run(connectorFor('sleepy', { n: 'payload.n' }, { timeoutMs: 1_000 }), numbered(60))
    await drained()
    expect(runner.status()).toMatchObject({ sent: 6, deadLetters: 54 })
    expect(await db.query('SELECT DISTINCT n FROM sleepy')).toHaveLength(6)
  })

  test('a problem of the table is retried and named, heals, and repeats no row of another table', async () => {
    await db.query('CREATE TABLE plain (n int); GRANT INSERT ON plain TO writer')
    const out = [
      { filter: '#', table: 'plain', columns: { n: 'payload.n' } },
      { filter: 'a', table: 'plain', columns: { n: 'qos' } },
      { filter: '#', table: 'writer_data', columns: { id: 'id', time: 'time', n: 'payload.n' } },
    ]
    const connector = connectorFor('', undefined, { ...asWriter(), out })
    const { drained, reports, reasons, queues } = run(connector, numbered(3))
    await expect(check(connector)).rejects.toThrow('table "writer_data": it does not exist')
    for (const [problem, fix] of [
      [
        /"writer_data": it does not exist/,
        'CREATE TABLE writer_data (id int, time timestamptz, extra int NOT NULL) PARTITION BY RANGE (time)',
      ],
      [/has no column "n"/, 'ALTER TABLE writer_data ADD n int'],
      [/permission denied/, 'GRANT INSERT ON writer_data TO writer'],
      [/"id" has the type integer/, 'ALTER TABLE writer_data ALTER id TYPE text, ADD UNIQUE (id, time)'],
      [/"extra" is NOT NULL/, 'ALTER TABLE writer_data DROP extra, ENABLE ROW LEVEL SECURITY'],
      [/security policy/, 'CREATE POLICY p ON writer_data TO writer WITH CHECK (true)'],
      [/no partition/, 'CREATE TABLE writer_part PARTITION OF writer_data DEFAULT'],
    ] as const) {
      await reports(problem)
      await db.query(fix)
    }
    await drained()
    await check(connector)
    await db.query(
      'ALTER TABLE plain ALTER n TYPE numeric; ALTER TABLE writer_data ALTER n TYPE numeric; REVOKE INSERT ON writer_data FROM writer',
    )
    queues.add(messageOf('a', '{"n":3.5}'))
    await reports(/permission denied/)
    await db.query('GRANT INSERT ON writer_data TO writer')
    await drained()
    expect(reasons()).toEqual([])
    expect([await countOf('plain'), await countOf('writer_data')]).toEqual([4, 4])
  })

  test('the test creates nothing, a dropped table is created again, and a removed rule still applies', async () => {
    await check(connectorFor('again'))
    await expect(check(connectorFor('again', undefined, asWriter()))).rejects.toThrow('CREATE privilege')
    await expect(countOf('again')).rejects.toThrow('does not exist')
    const current = connectorFor('', undefined, { out: [{ filter: 'b', table: 'current' }] })
    const { drained, queues } = run({ ...current, formerDefinitions: [connectorFor('again').definition] }, numbered(1))
    await drained()
    await db.query('DROP TABLE again')
    queues.add(...numbered(2))
    await drained()
    expect([await countOf('again'), await countOf('current')]).toEqual([2, 0])
  })

  test('a locked table and a frozen server time out, and leave no backend behind', async () => {
    const { drained, reports, queues, runner } = run(connectorFor('slow', undefined, { timeoutMs: 500 }), numbered(1))
    await drained()
    const locker = new pg.Client(db.url)
    await locker.connect()
    await locker.query('BEGIN; LOCK slow')
    queues.add(...numbered(5))
    await reports(/statement timeout/)
    await runner.stop()
    await until(async () =>
      expect(await db.query("SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'")).toEqual([]),
    )
    await locker.end()
    const next = run(connectorFor('slow', undefined, { timeoutMs: 500 }), numbered(6))
    await next.drained()
    db.pause()
    onTestFinished(() => db.resume())
    next.queues.add(...numbered(5))
    await next.reports(/within 500 ms/)
    db.resume()
    await next.drained()
    expect(await countOf('slow')).toBe(11)
  })

  test('each message is one row through PgBouncer with TLS, and through a crash of the database', async () => {
    const url = `${await db.startPgBouncer()}?sslmode=require`
    await expect(check(connectorFor('pooled', undefined, { url }))).rejects.toThrow('tls.ca')
    const options = { url, tls: { ca: authority.ca.cert }, batch: { messagesMax: 10 } }
    const runs = ['pooled0', 'pooled1', 'pooled2'].map((table) =>
      run(connectorFor(table, undefined, options), numbered(600)),
    )
    await until(() => expect(runs.every(({ queues }) => queues.acknowledged > 0)).toBe(true))
    await db.crash()
    for (const { queues } of runs) queues.add(...numbered(100))
    await db.restart()
    for (const [index, { drained, reasons }] of runs.entries()) {
      await drained()
      expect([await countOf(`pooled${index}`), reasons()]).toEqual([700, []])
    }
  })

  const trigger = (table: string, body: string) => `
    CREATE FUNCTION ${table}_f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ${body}; RETURN NEW; END $$;
    CREATE TRIGGER f BEFORE INSERT ON ${table} FOR EACH ROW EXECUTE FUNCTION ${table}_f()`
  const reading = (n: number, ts = '2025-02-01T00:00:00Z', topic = 'a') => messageOf(topic, JSON.stringify({ n, ts }))
  const READING = { id: 'id', time: 'time', n: 'payload.n', ts: 'payload.ts' }
  const createReadings = (table: string, definition: string) =>
    db.query(`CREATE TABLE ${table} (id text, time timestamptz, ts timestamptz, ${definition.replaceAll('@', table)};
      GRANT INSERT ON ${table} TO writer`)
  /** A clock that a test can move forward, beyond the waits of the connector. */
  function skippingClock() {
    let skippedMs = 0
    const clock: Clock = { ...systemClock, monotonic: () => systemClock.monotonic() + skippedMs }
    return { clock, skip: (ms: number) => (skippedMs += ms) }
  }

  const addPartition = 'CREATE TABLE @_rest PARTITION OF @ DEFAULT'
  test.each([
    ['default_key', 'n int, at timestamptz DEFAULT now()) PARTITION BY RANGE (at)', /no partition/, addPartition],
    ['expression_key', "n int) PARTITION BY RANGE (timezone('UTC', time))", /no partition/, addPartition],
    ['payload_key', 'n int) PARTITION BY RANGE (ts)', /no partition/, addPartition],
    [
      'hash_key',
      'n int) PARTITION BY HASH (n)',
      /no partition/,
      'CREATE TABLE @_0 PARTITION OF @ FOR VALUES WITH (MODULUS 1, REMAINDER 0)',
    ],
    [
      'nested_key',
      'n int) PARTITION BY LIST (n); CREATE TABLE @_all PARTITION OF @ DEFAULT PARTITION BY RANGE (time)',
      /no partition/,
      'CREATE TABLE @_rest PARTITION OF @_all DEFAULT',
    ],
    [
      'unsourced',
      `n int, site text NOT NULL); ${trigger('@', 'NULL')}`,
      /column "site"/,
      "ALTER TABLE @ ALTER site SET DEFAULT ''",
    ],
    ['checked', 'n int CONSTRAINT c CHECK (n < 0))', /check constraint "c"/, 'ALTER TABLE @ DROP CONSTRAINT c'],
    [
      'referring',
      'n int); CREATE TABLE @_n (n int PRIMARY KEY); ALTER TABLE @ ADD FOREIGN KEY (n) REFERENCES @_n INITIALLY DEFERRED',
      /foreign key/,
      'INSERT INTO @_n SELECT generate_series(0, 99)',
    ],
    [
      'secured',
      'n int); ALTER TABLE @ ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON @ WITH CHECK (false)',
      /security policy/,
      'ALTER POLICY p ON @ WITH CHECK (true)',
    ],
    [
      'domained',
      'm int); CREATE DOMAIN @_d AS int CONSTRAINT c CHECK (VALUE < 0); ALTER TABLE @ ADD n @_d',
      /domain/,
      'ALTER DOMAIN @_d DROP CONSTRAINT c',
    ],
    [
      'overflowing',
      "n int); CREATE SEQUENCE @_s START 40000; GRANT USAGE ON @_s TO writer; ALTER TABLE @ ADD k smallint DEFAULT nextval('@_s')",
      /out of range/,
      'ALTER TABLE @ ALTER k TYPE int',
    ],
    [
      'raising',
      `n int); ${trigger('@', "RAISE 'closed'")}`,
      /exception in raising_f\(\) line 1/,
      'DROP TRIGGER f ON @',
    ],
    [
      'broken',
      `n int); ${trigger('@', 'PERFORM FROM gone')}`,
      /table does not exist in broken_f/,
      'DROP TRIGGER f ON @',
    ],
    [
      'narrow',
      'n int); ALTER TABLE @ ALTER id TYPE uuid USING NULL',
      /cannot hold the source id/,
      'ALTER TABLE @ ALTER id TYPE text',
    ],
  ])('a table that refuses every row keeps the backlog waiting: %s', async (table, definition, problem, fix) => {
    await createReadings(table, definition)
    const { clock, skip } = skippingClock()
    const messages = [1, 2, 3].map((n) => reading(n))
    const { reports, retried, drained, reasons, runner } = run(
      connectorFor(table, READING, asWriter()),
      messages,
      clock,
    )
    await reports(problem)
    skip(86_400_000)
    await retried(2)
    expect(runner.status()).toMatchObject({ state: 'retrying', sent: 0 })
    await db.query(fix.replaceAll('@', table))
    await drained()
    expect([await countOf(table), reasons()]).toEqual([3, []])
  })

  test("a partition for the devices' next month waits, and a device with a wrong clock is a dead letter", async () => {
    const month = (n: number) =>
      `CREATE TABLE monthly_${n} PARTITION OF monthly FOR VALUES FROM ('2025-0${n}-01Z') TO ('2025-0${n + 1}-01Z')`
    await createReadings('monthly', `n int) PARTITION BY RANGE (ts); ${month(1)}`)
    const january = reading(1, '2025-01-31T23:59:59Z')
    const first = [january, reading(2, '2000-01-01T00:00:09Z'), january]
    const { drained, queues, reasons, retried } = run(connectorFor('monthly', READING), first)
    await drained()
    queues.add(reading(3), january, reading(4), reading(5))
    await retried(3)
    await db.query(month(2))
    await drained()
    expect([await countOf('monthly'), reasons()]).toEqual([6, [expect.stringContaining('no partition')]])
  })

  test.each([
    [
      'by_trigger',
      `n int); ${trigger('@', "IF NEW.ts > '1970-01-01 00:00:05Z' THEN RAISE 'no table'; END IF")}`,
      'DROP TRIGGER f ON @',
    ],
    [
      'by_expression',
      `n int) PARTITION BY LIST (id); CREATE TABLE @_all PARTITION OF @ DEFAULT PARTITION BY RANGE (timezone('UTC', ts));
        CREATE TABLE @_old PARTITION OF @_all FOR VALUES FROM (MINVALUE) TO ('1970-01-01 00:00:05')`,
      'CREATE TABLE @_new PARTITION OF @_all DEFAULT',
    ],
  ])(
    "a row with the broker's time waits for its partition, although older rows fit: %s",
    async (table, definition, fix) => {
      await createReadings(table, definition)
      const { clock, skip } = skippingClock()
      const [old, current] = [reading(1, '1970-01-01T00:00:01Z'), reading(2, '1970-01-01T00:00:09Z')]
      const { drained, queues, retried, reasons } = run(connectorFor(table, READING), [old], clock)
      await drained()
      queues.add(current, ...(table === 'by_trigger' ? [] : [old, old]))
      await retried(1)
      skip(300_000)
      await retried(2)
      await db.query(fix.replaceAll('@', table))
      await drained()
      expect(reasons()).toEqual([])
    },
  )

  const january = (parent: string) =>
    `CREATE TABLE @_january PARTITION OF ${parent} FOR VALUES FROM (MINVALUE) TO ('1970-02-01Z')`
  const march = reading(1, '1970-03-01T00:00:00Z')
  const unsourced = `n int, site text NOT NULL); ${trigger('@', 'NULL')}`
  const otherTable = messageOf('b', '')
  test.each([
    ['lone_time', `n int) PARTITION BY RANGE (ts); ${january('@')}`, [march]],
    ['blocking_time', `n int) PARTITION BY RANGE (ts); ${january('@')}`, [march, otherTable]],
    ['lone_unsourced', unsourced, [march]],
    ['blocking_unsourced', unsourced, [march, otherTable]],
    ['lone_domain', 'n int); CREATE DOMAIN @_d AS text NOT NULL; ALTER TABLE @ ADD site @_d', [march]],
    [
      'before_wrong_clock',
      `n int) PARTITION BY RANGE (ts); ${january('@')}`,
      [march, march, reading(1, '1960-01-01T00:00:00Z')],
    ],
    [
      'one_list_value',
      `n int) PARTITION BY LIST (n); CREATE TABLE @_1 PARTITION OF @ FOR VALUES IN (1) PARTITION BY RANGE (time);
        CREATE TABLE @_2 PARTITION OF @ FOR VALUES IN (2)`,
      [1, 2, 2].map((n) => reading(n)),
    ],
  ])('a fault of the table waits although few messages fail: %s', async (table, definition, messages) => {
    await createReadings(table, definition)
    const { clock, skip } = skippingClock()
    const out = [
      { filter: 'a', table, columns: READING },
      { filter: 'b', table: `${table}_other` },
    ]
    const { runner } = run(connectorFor('', undefined, { out }), messages, clock)
    // The steps add up to more than the 10 minutes for other tables. One long step would reset the 2 minutes for a partition.
    for (let step = 0; step < 4; step++) {
      const { retries } = runner.status()
      await until(() => expect(runner.status().retries > retries + 1 || runner.status().deadLetters > 0).toBe(true))
      skip(300_000)
    }
    expect(runner.status()).toMatchObject({ deadLetters: 0, sent: 0 })
  })

  test("a lone value that violates its column's domain becomes a dead letter", async () => {
    await createReadings(
      'lone_value',
      'm int); CREATE DOMAIN @_d AS int CHECK (VALUE > 0); ALTER TABLE @ ADD n @_d NOT NULL',
    )
    const { clock, skip } = skippingClock()
    const { retried, drained, reasons } = run(connectorFor('lone_value', READING), [reading(0)], clock)
    await retried(1)
    skip(5_000)
    await drained()
    expect(reasons()).toEqual([expect.stringContaining('domain')])
  })

  test('a rare key without a partition becomes a dead letter after the grace period', async () => {
    await createReadings(
      'listed',
      'n int) PARTITION BY LIST ((n + 0)); CREATE TABLE @_1 PARTITION OF @ FOR VALUES IN (1)',
    )
    const { drained, runner } = run(
      connectorFor('listed', READING),
      [2, 1, 1].map((n) => reading(n)),
    )
    await drained()
    expect(runner.status()).toMatchObject({ sent: 2, deadLetters: 1, retries: expect.toSatisfy((count) => count > 0) })
  })

  test('bad rows without an accepted row before them do not block the queue', async () => {
    await createReadings('first_bad', 'n int NOT NULL CHECK (n > 0))')
    const out = [
      { filter: 'a', table: 'first_bad', columns: READING },
      { filter: 'b', table: 'first_bad_other' },
    ]
    const start = (...messages: Message[]) => {
      const { clock, skip } = skippingClock()
      return { skip, ...run(connectorFor('', undefined, { out, batch: { messagesMax: 2 } }), messages, clock) }
    }
    const beforeGood = start(...[0, 0, 0, 0, 0, 1].map((n) => reading(n)))
    await beforeGood.drained()
    expect(beforeGood.runner.status()).toMatchObject({ sent: 1, deadLetters: 5 })

    const alone = start(reading(0))
    await alone.retried(1)
    alone.skip(5_000)
    await alone.drained()

    const beforeOtherTable = start(reading(0), reading(0), messageOf('b', ''))
    await beforeOtherTable.retried(3)
    await until(() => {
      beforeOtherTable.skip(600_000)
      expect(beforeOtherTable.runner.status()).toMatchObject({ sent: 1, deadLetters: 2 })
    })
  })

  test('a table that breaks after it has accepted rows keeps even a single message waiting', async () => {
    await createReadings('breaking', 'n int)')
    const { clock, skip } = skippingClock()
    const { drained, queues, retried, reasons } = run(connectorFor('breaking', READING), [reading(1)], clock)
    await drained()
    await db.query('ALTER TABLE breaking ADD CONSTRAINT c CHECK (n < 0) NOT VALID')
    queues.add(reading(2))
    await retried(1)
    skip(86_400_000)
    await retried(2)
    await db.query('ALTER TABLE breaking DROP CONSTRAINT c')
    await drained()
    expect([await countOf('breaking'), reasons()]).toEqual([2, []])
  })

  test.each(['direct', 'bounced'])('rows are right immediately after ALTER COLUMN: %s', async (table) => {
    await db.query(`CREATE DATABASE ${table}`)
    await db.query(`ALTER DATABASE ${table} SET timezone = 'Asia/Tokyo'`)
    const direct = db.url.replace(/postgres$/, table)
    const url = table === 'direct' ? direct : (await db.startPgBouncer()).replace(/postgres$/, table)
    const admin = new pg.Client(direct)
    await admin.connect()
    onTestFinished(() => admin.end())
    await admin.query('CREATE TABLE point (time timestamp, x real, day date, raw text)')
    const columns = { time: 'time', x: 'payload.x', day: 'time', raw: 'payload' }
    const message = messageOf('a', '{"x":1.23456789012}')
    const { drained, queues, reasons, runner } = run(connectorFor('public.point', columns, { url }), [message])
    await drained()
    const [{ at }] = (await admin.query("SELECT time AT TIME ZONE 'UTC' AS at FROM public.point")).rows
    await admin.query(
      'BEGIN; TRUNCATE public.point; ALTER TABLE public.point ALTER time TYPE timestamptz, ALTER x TYPE float8, ALTER day TYPE timestamptz',
    )
    queues.add(message)
    await until(async () =>
      expect(await db.query("SELECT FROM pg_stat_activity WHERE wait_event_type = 'Lock'")).toHaveLength(1),
    )
    await admin.query('COMMIT')
    await drained()
    await admin.query('ALTER TABLE public.point ALTER raw TYPE bytea USING NULL')
    queues.add(messageOf('a', Buffer.from([0xff])))
    await drained()
    expect((await admin.query('SELECT * FROM public.point')).rows).toEqual([
      { time: at, x: 1.23456789012, day: at, raw: null },
      { time: at, x: null, day: at, raw: Buffer.from([0xff]) },
    ])
    expect([reasons(), runner.status().retries]).toEqual([[], 0])
  })

  test("devices' times do not depend on the database's settings, in any kind of column", async () => {
    await db.query(`CREATE DOMAIN moment AS timestamptz; CREATE ROLE tokyo SUPERUSER LOGIN PASSWORD 'password';
      ALTER ROLE tokyo SET timezone = 'Asia/Tokyo'; ALTER ROLE tokyo SET datestyle = 'SQL, DMY';
      CREATE TABLE times (at moment, plain timestamp, day date, clock time, zoned timetz, list moment[], span tstzrange)`)
    const names = ['at', 'plain', 'day', 'clock', 'zoned', 'list', 'span']
    const columns = Object.fromEntries(names.map((name) => [name, `payload.${name}`]))
    const url = `postgres://tokyo:password@127.0.0.1:${db.port}/postgres`
    const ts = '1801011212'
    const good = {
      at: ts,
      plain: '2025-12-01T09:20+09:00',
      day: '12/25/2025',
      clock: ts,
      zoned: '21:20 +01',
      list: [ts, 5, null],
      span: `[${ts},)`,
    }
    const bad = [
      { at: '01.12.2025 09:20' },
      { day: '01.12.25' },
      { list: ['now'] },
      { list: '{now}' },
      { span: '[now,)' },
    ]
    const messages = [good, ...bad].map((each) => messageOf('a', `\ufeff${JSON.stringify(each)}`))
    const { drained, reasons } = run(connectorFor('times', columns, { url }), messages)
    await drained()
    expect(reasons()).toEqual(bad.map(() => expect.stringContaining('is an ambiguous time')))
    // A time without a zone is in the session's: the role's, a named one from the URL, or one in POSIX form.
    for (const query of ['', '?options=-c%20TimeZone%3DEurope/Berlin', '?options=-c%20TimeZone%3DEST5EDT']) {
      await run(connectorFor('times', columns, { url: url + query }), [
        messageOf('a', '{"at":"2025-12-01 09:20"}'),
      ]).drained()
    }
    const at = '2027-01-27T00:53:32+00:00'
    expect(await db.query("SET timezone = 'UTC'; SELECT jsonb_strip_nulls(to_jsonb(times)) AS row FROM times")).toEqual(
      [
        {
          row: {
            ...{ at, plain: '2025-12-01T00:20:00', day: '2025-12-25', clock: '00:53:32', zoned: '21:20:00+01' },
            ...{ list: [at, '1970-01-01T00:00:05+00:00', null], span: '["2027-01-27 00:53:32+00",)' },
          },
        },
        ...['00', '08', '14'].map((hour) => ({ row: { at: `2025-12-01T${hour}:20:00+00:00` } })),
      ],
    )
  })

  test('the status and the log name the cause without the payload, and the dead letter has both', async () => {
    await db.query(`CREATE TABLE discreet (n int, short varchar(3) NOT NULL, words tsvector, note text);
      ${trigger('discreet', "IF NEW.note = '4711-a' THEN RAISE 'bad %', NEW.note USING ERRCODE = '55000', COLUMN = NEW.note; END IF; PERFORM NEW.note::json")}`)
    const columns = { n: 'payload.n', short: 'payload.short', words: 'payload.words', note: 'payload.note' }
    const { drained, queues, runner, logger, reasons } = run(
      connectorFor('discreet', columns, { deadLetterPause: false }),
    )
    const cases = [
      [{ n: '4711-x' }, /column "n" \(integer\) does not fit: invalid input syntax/],
      [{ n: 47110000000 }, /column "n" .* out of range/],
      [{ short: '4711-' }, /column "short" .* too long/],
      [{ short: null, note: '4711' }, /column "short" .* not-null/],
      [{ words: "'4711-" }, /column "words"/],
      [{}, /column "words"/],
      [{ note: '4711-a' }, /raised an exception in discreet_f\(\) line 1/],
      [{ note: '4711-b' }, /invalid input syntax in discreet_f/],
    ] as const
    for (const [fields, cause] of cases) {
      queues.add(messageOf('a', JSON.stringify({ short: '', ...fields })))
      await drained()
      expect(runner.status().lastError?.message).toMatch(cause)
      expect(runner.status().lastError?.message).not.toContain('4711')
    }
    expect(JSON.stringify(logger)).not.toContain('4711')
    expect(reasons()).toContainEqual(expect.stringContaining('bad 4711-a'))
  })

  test('sslmode verifies what it promises, and channel binding and options take effect', async () => {
    await db.query("CREATE ROLE plain LOGIN PASSWORD 'password'; CREATE ROLE trusted LOGIN")
    const [ca, otherCa] = [authority.ca.cert, new Authority().ca.cert]
    const trusted: Record<string, string> = {}
    const environment = { variables: trusted, userAgent: 'test' }
    const connect = async (query: string, tls: object, url = db.url) => {
      const options = { url: `${url}?${query}`, password: null, tls: { ...connectorFor('t').definition.tls, ...tls } }
      const client = await connectPostgres(options, { connectTimeoutMs: 30_000, applicationName: 'test', environment })
      onTestFinished(() => destroyPostgres(client))
      return (await client.query('SHOW search_path')).rows[0].search_path
    }
    const as = (user: string) => `postgres://${user}:password@127.0.0.1:${db.port}/postgres`
    for (const [query, tls, problem, url] of [
      ['sslmode=verify-ca', {}, 'certificate'],
      ['sslaccept=strict', {}, 'certificate'],
      ['sslaccept=strict', { verify: false }, 'excludes'],
      ['sslmode=verify-ca', { ca, verify: false }, 'tls.verify is false'],
      ['sslmode=verify-full', { verify: false }, 'tls.verify is false'],
      ['sslmode=disable&sslmode=verify-full', {}, 'certificate'],
      ['sslrootcert=system', { ca }, 'excludes'],
      ['sslmode=verify-ca', { ca: otherCa }, 'certificate'],
      ['sslmode=require', { ca: otherCa, verify: false }, 'certificate'],
      ['channel_binding=require', { ca }, 'SCRAM-SHA-256-PLUS', as('plain')],
      ['channel_binding=require', { ca }, 'SCRAM-SHA-256-PLUS', as('trusted')],
    ] as const)
      await expect(connect(query, tls, url), query).rejects.toThrow(problem)
    expect(await connect('sslmode=require&sslmode=verify-full', { ca })).toContain('public')
    trusted.NODE_EXTRA_CA_CERTS = ca
    expect(await connect('sslmode=verify-ca', {})).toContain('public')
    await expect(connect('sslmode=verify-ca', { serverName: 'other.test' })).rejects.toThrow('does not match')
    const options = 'options=-c%20search_path%3Diot'
    expect(await connect(`channel_binding=require&pgbouncer=true&${options}`, { ca })).toBe('iot')
    expect(await connect(`sslmode=require&${options}`, { ca, verify: false, serverName: 'other.test' })).toBe('iot')
  })

  test('a wrong password is reported without the password', async () => {
    const { reports, runner, logger } = run(
      connectorFor('m', undefined, { url: asWriter().url.replace('pass%2F', 'wrong') }),
    )
    await reports(/password authentication failed for user "writer"/)
    expect(JSON.stringify([runner.status(), logger])).not.toContain('wrongword')
  })
})

/** The times that users see of a real node, across outages. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { connectAsync } from 'mqtt'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { PostgresServer, skipsPostgres } from '../../support/postgres.ts'
import { until } from '../../support/wait.ts'

const HOUR_MS = 3_600_000
const PRELOAD = pathToFileURL(resolve('test/support/fake-clock.js'))
const TENANT = '/api/v1/tenants/default'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-civil-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

/** A node on a machine that has been up for 30 s, and whose wall clock is `offsetMs` ahead of the test's. */
class Machine {
  readonly node: NodeProcess
  readonly #clockFile: string
  #offsetMs = 0

  constructor(fleet: Fleet, name: string, offsetMs: number) {
    this.#clockFile = join(directory, `${name}.clock`)
    this.#setClock(offsetMs)
    const env = { FAKE_CLOCK_FILE: this.#clockFile, FAKE_UPTIME: '30', NODE_OPTIONS: `--import=${PRELOAD}` }
    const args = ['--set', 'store.engine=lmdb', '--set', 'tenants.default.presence=true']
    this.node = fleet.add(args, { env })
  }

  now(): number {
    return Date.now() + this.#offsetMs
  }

  async powerCut(offMs: number): Promise<void> {
    await this.node.kill('SIGTERM')
    const file = join(this.node.data, 'clock.json')
    writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), bootId: 'earlier' }))
    this.#setClock(this.#offsetMs + offMs)
    await this.node.start()
  }

  async call<Found = Record<string, never>>(method: string, path: string, body?: object): Promise<Found> {
    const init = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const response = await fetch(`${this.node.listener('api')}${path}`, { method, ...init })
    const text = await response.text()
    expect(response.ok, text).toBe(true)
    return JSON.parse(text) as Found
  }

  /** Publishes a retained message as a new persistent client of the same name. */
  async publish(name: string, topic = `t/${name}`): Promise<void> {
    const properties = { sessionExpiryInterval: 48 * 3_600 }
    const options = { clientId: name, clean: false, reconnectPeriod: 0, protocolVersion: 5, properties } as const
    const client = await connectAsync(`mqtt://${this.node.listener('tcp')}`, options)
    await client.publishAsync(topic, name, { qos: 1, retain: true })
    await client.endAsync()
  }

  async history(query = ''): Promise<{ payload: string; time: string }[]> {
    const path = `${TENANT}/streams/s/messages?${query}`
    return (await this.call<{ messages: { payload: string; time: string }[] }>('GET', path)).messages
  }

  /** Returns the stored times of what {@link publish} did. */
  async timesOf(name: string): Promise<Record<string, number>> {
    const retained = await this.call<{ time: string }>('GET', `${TENANT}/retained/message?topic=t/${name}`)
    const presence = await this.call<{ online: boolean; timeMs: number }>('GET', `${TENANT}/presence/${name}`)
    const session = await this.call<{ disconnectedAt: string }>('GET', `${TENANT}/sessions/${name}`)
    expect([presence.online, typeof session.disconnectedAt]).toEqual([false, 'string'])
    return {
      stream: Date.parse((await this.history()).find(({ payload }) => payload === name)!.time),
      retained: Date.parse(retained.time),
      presence: presence.timeMs,
      session: Date.parse(session.disconnectedAt),
    }
  }

  #setClock(offsetMs: number): void {
    this.#offsetMs = offsetMs
    writeFileSync(this.#clockFile, String(offsetMs))
  }
}

function outside(times: Record<string, number>, fromMs: number, toMs: number): string[] {
  const isRight = (ms: number) => ms >= fromMs - 1_000 && ms <= toMs + 1_000
  return Object.entries(times).flatMap(([name, ms]) => (isRight(ms) ? [] : [`${name} is off by ${ms - fromMs} ms`]))
}

test.skipIf(skipsPostgres())(
  'every time is right after 12 hours without power, and in a restored standby',
  async () => {
    const db = await PostgresServer.start()
    onTestFinished(() => db.close())
    await db.query('CREATE TABLE rows (id text, time timestamptz, name text, PRIMARY KEY (id, time))')
    await using(async (fleet) => {
      const main = new Machine(fleet, 'main', -24 * HOUR_MS)
      const standby = new Machine(fleet, 'standby', -48 * HOUR_MS)
      await Promise.all([main.node.start(), standby.node.start()])
      await fleet.gatesOpen()
      await main.call('POST', `${TENANT}/streams`, { name: 's', filters: ['t/#'] })
      const out = [{ filter: 't/#', table: 'rows', columns: { id: 'id', time: 'time', name: 'clientId' } }]
      await main.call('POST', `${TENANT}/connectors`, {
        name: 'db',
        definition: { type: 'postgres', url: db.url, out },
      })
      const dueSeconds = Math.ceil(Date.now() / 1_000) + 3_600
      await main.publish('delayer', `$delayed/${dueSeconds}/later`)

      const stored: Record<string, Record<string, number>> = {}
      for (const name of ['before', 'after', 'again']) {
        if (name !== 'before') await main.powerCut(12 * HOUR_MS)
        const fromMs = main.now()
        await main.publish(name)
        stored[name] = await until(() => main.timesOf(name))
        const readRow = async () =>
          (await db.query<{ time: Date }>('SELECT time FROM rows WHERE name = $1', [name]))[0]!.time
        const token = await main.call<{ createdMs: number }>('POST', `${TENANT}/tokens`, { name, role: 'read' })
        const { events } = await main.call<{ events: { time: string }[] }>('GET', `${TENANT}/events?client=${name}`)
        const others = {
          row: +(await until(readRow)),
          token: token.createdMs,
          event: Date.parse(events[0]!.time),
        }
        expect(outside({ ...stored[name], ...others }, fromMs, main.now())).toEqual([])
      }
      expect(await db.query('SELECT name FROM rows')).toHaveLength(3)

      // The time offline includes the outages.
      const path = `${TENANT}/presence?sort=longest-offline&prefix=before`
      const { clients, nowMs } = await main.call<{ clients: { timeMs: number }[]; nowMs: number }>('GET', path)
      expect((nowMs - clients[0]!.timeMs) / HOUR_MS).toBeCloseTo(24, 0)

      // The two outages do not count towards the expiry.
      const { expiresAt } = await main.call<{ expiresAt: string }>('GET', `${TENANT}/sessions/before`)
      expect((Date.parse(expiresAt) - stored.before!.session!) / HOUR_MS).toBeCloseTo(48 + 24, 0)

      const file = join(directory, 'backup')
      expect(await main.node.run('backup', file)).toMatchObject({ code: 0 })
      await standby.powerCut(48 * HOUR_MS)
      expect(await standby.node.run('restore', file)).toMatchObject({ code: 0 })
      for (const each of [main, standby]) {
        for (const name of Object.keys(stored)) expect(await each.timesOf(name)).toEqual(stored[name])
        const { messages } = await each.call<{ messages: { dueAt: string }[] }>('GET', `${TENANT}/delayed`)
        expect(messages.map(({ dueAt }) => Date.parse(dueAt))).toEqual([dueSeconds * 1_000])
      }

      const during = new Date(stored.before!.stream! + 6 * HOUR_MS).toISOString()
      const payloadsOf = async (query: string) => (await main.history(query)).map(({ payload }) => payload)
      expect(await payloadsOf(`to=${during}`)).toEqual(['before'])
      expect(await payloadsOf(`from=${during}`)).toEqual(['after', 'again'])
      expect(await main.node.run('streams', 'purge', 's', '--to', during, '--yes')).toMatchObject({ code: 0 })
      expect(await payloadsOf('')).toEqual(['after', 'again'])
    })
  },
)

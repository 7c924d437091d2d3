/** Lists, splits and transfers a cluster's ranges through the HTTP API. */
import type { Api } from '../api.ts'
import { until } from '../until.ts'

export interface Range {
  id: string
  service: string
  /** The boundary keys in hexadecimal. Empty or null means unbounded. */
  start: string | null
  end: string | null
  voters: number
  /** The names of the voters' nodes. */
  voterNodes: string[]
  /** Name of the leader's node, or null if it is unknown. */
  leader: string | null
  /** The most log entries that any replica lacks, or infinity if that is unknown. */
  lag: number
}

/** Split points within the default tenant: client ids for inbox, and topics for dist and retain. */
export interface Cuts {
  clientIds: readonly string[]
  topics: readonly string[]
}

export const SERVICES = ['dist', 'inbox', 'retain']

export class Ranges {
  readonly #url: string
  readonly #headers: Record<string, string>
  readonly #fetch: typeof fetch

  /** @param api the API of any node */
  constructor({ url, token, fetch = globalThis.fetch }: Api) {
    this.#url = `${url}/api/v1`
    this.#fetch = fetch
    this.#headers = token === undefined ? {} : { authorization: `Bearer ${token}` }
  }

  async list(): Promise<Range[]> {
    const answer = await this.#fetch(`${this.#url}/ranges`, { headers: this.#headers })
    const { ranges } = (await answer.json()) as {
      ranges: (Omit<Range, 'leader' | 'voterNodes' | 'lag'> & {
        leader: { node: string } | null
        replicas: { kind: string; node: string; lag: number | null }[]
      })[]
    }
    return ranges.map(({ id, service, start, end, leader, replicas }) => ({
      id,
      service,
      start,
      end,
      leader: leader?.node ?? null,
      voters: replicas.filter(({ kind }) => kind === 'voter').length,
      voterNodes: replicas.flatMap(({ kind, node }) => (kind === 'voter' ? node : [])),
      lag: Math.max(...replicas.map(({ lag }) => lag ?? Number.POSITIVE_INFINITY)),
    }))
  }

  /** Splits every service, and assigns the leaders of its ranges to the nodes round-robin, if they vote in them. */
  async spread({ clientIds, topics }: Cuts, nodes: readonly string[]): Promise<void> {
    for (const clientId of clientIds) await this.#split('inbox', `default\0${clientId}\0`)
    for (const topic of topics) {
      await this.#split('dist', `default\0${topic}\0`)
      await this.#split('retain', `default/${topic}/`.replaceAll('/', '\x01'))
    }
    for (const service of SERVICES) {
      for (const [i, { id }] of (await this.#of(service)).entries()) await this.lead(id, nodes[i % nodes.length]!)
    }
  }

  /** Moves all leaders to one node, and keeps the balancers from moving them for ten minutes. */
  async leadAll(node: string): Promise<void> {
    await this.#send('PUT', 'balancers/rules/coolDownMs', { value: 600_000 })
    for (const { id } of await this.list()) await this.lead(id, node)
  }

  /** Returns the range of `service` that contains `key`. */
  async containing(service: string, key: Buffer): Promise<Range | undefined> {
    const at = key.toString('hex')
    return (await this.#of(service)).find(({ start, end }) => (start ?? '') <= at && (!end || at < end))
  }

  async #of(service: string): Promise<Range[]> {
    return (await this.list()).filter((range) => range.service === service)
  }

  async #split(service: string, key: string): Promise<void> {
    const at = Buffer.from(key).toString('hex')
    const { length: countBefore } = await this.#of(service)
    await until('the range is split', async () => {
      const ranges = await this.#of(service)
      if (ranges.length > countBefore) return ranges.every(({ leader }) => leader !== null)
      const range = ranges.find(({ start, end }) => (start ?? '') < at && (!end || at < end))
      // The request is refused while the range elects a leader or changes its replicas.
      if (range !== undefined) await this.#send('POST', `ranges/${range.id}/split`, { at }).catch(() => {})
      return false
    })
  }

  /** Transfers a range's leadership to a node. Does nothing if the range has three voters or more, all on other nodes. */
  async lead(id: string, node: string): Promise<void> {
    await until(`${node} leads ${id}`, async () => {
      const range = (await this.list()).find((each) => each.id === id)
      if (range?.leader === node) return true
      if (range !== undefined && range.voters >= 3 && !range.voterNodes.includes(node)) return true
      await this.#send('POST', `ranges/${id}/transfer`, { to: node }).catch(() => {})
      return false
    })
  }

  async #send(method: string, path: string, body: object): Promise<void> {
    const headers = { ...this.#headers, 'content-type': 'application/json' }
    const answer = await this.#fetch(`${this.#url}/${path}`, { method, headers, body: JSON.stringify(body) })
    const text = await answer.text()
    if (!answer.ok) throw new Error(`${method} ${path}: ${answer.status} ${text}`)
  }
}

import type { TenantId } from '../../../../src/domain/ids.ts'
import { queryStream } from '../../../../src/stream/query.ts'
import { Violation } from '../history.ts'
import type { Machine } from '../node.ts'
import { oneOf } from '../plan.ts'
import { PERSISTENT_SESSION, ScriptedClient, TENANT } from '../scripted-client.ts'
import type { BrokerWorld } from '../world.ts'

export const PAYLOAD_PREFIX = 'reading-'
const FILTER = 'data/#'
const STREAM = {
  tenant: TENANT as TenantId,
  name: 'history',
  filters: [FILTER],
  retentionMs: 86_400_000,
  retentionBytes: 2 ** 30,
  partitions: 1,
}
/** Session ids and topics start with these, so that a split divides them. */
const LETTERS = ['c', 'm', 'w']
const DELIVERY_MS_MAX = 30_000

/** Publishes messages that are retained, recorded, and queued for offline sessions, and checks that none is lost. */
export class Workload {
  readonly #it: BrokerWorld
  readonly #sent = new Set<string>()
  readonly #acknowledged: string[] = []
  #clients = 0

  constructor(it: BrokerWorld) {
    this.#it = it
  }

  async create(): Promise<void> {
    const machine = this.#it.machines[0]!
    await machine.node!.dataPlane.parts.streams.catalog.create(STREAM)
    for (const clientId of LETTERS) {
      const client = new ScriptedClient(this.#it, machine)
      await client.connect(clientId, PERSISTENT_SESSION)
      await client.subscribe(FILTER)
      client.leave('disconnect')
    }
  }

  /** Publishes to new topics, and resolves with the number of acknowledged messages. */
  async publish(machine: Machine, count: number): Promise<number> {
    const client = new ScriptedClient(this.#it, machine)
    if ((await client.connect(`publisher-${++this.#clients}`)).code !== 0) return 0
    const publishOne = async () => {
      const payload = `${PAYLOAD_PREFIX}${this.#sent.size}`
      const topic = `data/${oneOf(this.#it.world.random, LETTERS)}${this.#sent.size}`
      this.#sent.add(payload)
      if ((await client.publish(topic, payload, { retain: true })).code >= 0x80) return false
      this.#acknowledged.push(payload)
      this.#it.count('acknowledged')
      return true
    }
    const results = await Promise.all(Array.from({ length: count }, publishOne))
    client.leave('disconnect')
    return results.filter(Boolean).length
  }

  /** Rejects with a {@link Violation} if the node lists the stream wrongly, and with another error if it cannot list it. */
  async checkRecorded({ node, name }: Machine): Promise<void> {
    const expected = [...this.#acknowledged]
    const { catalog, store } = node!.dataPlane.parts.streams
    const stream = await catalog.find(STREAM.tenant, STREAM.name)
    if (!stream) throw new Violation(`M17: ${name} has lost the stream`)
    const query = { filter: null, fromMs: null, toMs: null, reverse: false, limit: 1_000 }
    const found: string[] = []
    let cursor: string | null = null
    do {
      const page = await queryStream(store, stream, { ...query, cursor })
      found.push(...page.records.map(({ message }) => Buffer.from(message.payload).toString()))
      cursor = page.next
    } while (cursor !== null)
    this.#compare(`the stream on ${name}`, found, expected)
  }

  async checkRetained(machine: Machine): Promise<void> {
    const client = new ScriptedClient(this.#it, machine)
    void client.connect(`subscriber-${++this.#clients}`).then(() => client.subscribe(FILTER))
    await this.#receiveAll(client, `a new subscriber on ${machine.name}`)
  }

  /** Consumes the queues, so it is the last check. */
  async checkQueued(machine: Machine): Promise<void> {
    for (const clientId of LETTERS) {
      const client = new ScriptedClient(this.#it, machine)
      void client.connect(clientId, PERSISTENT_SESSION)
      await this.#receiveAll(client, `the session ${clientId}`)
    }
  }

  async #receiveAll(client: ScriptedClient, what: string): Promise<void> {
    const { world } = this.#it
    const expected = [...this.#acknowledged]
    const endMs = world.elapsedMs + DELIVERY_MS_MAX
    while (world.elapsedMs < endMs && !expected.every((each) => client.got.includes(each))) await world.run(200)
    client.leave('disconnect')
    this.#compare(what, client.got, expected)
  }

  #compare(what: string, found: readonly string[], expected: readonly string[]): void {
    const lost = expected.filter((each) => !found.includes(each))
    if (lost.length > 0) throw new Violation(`M17: ${what} lacks ${lost.length} messages, such as ${lost[0]}`)
    const wrong = found.find((each) => !this.#sent.has(each))
    if (wrong !== undefined) throw new Violation(`M17: ${what} has ${wrong}, which was never published`)
  }
}

import type { QoS } from 'mqtt-packet'
import type { Random } from '../../../src/base/time/clock.ts'
import type { ClientConnection } from './client-connection.ts'
import { Device, type WillPlan } from './device.ts'
import type { PublishHistory } from './history.ts'
import type { Machine } from './node.ts'
import { oneOf, type Plan } from './plan.ts'
import type { BrokerWorld } from './world.ts'

/** The role of a simulated client. */
interface Role {
  tenant: string
  id: string
  persistent: boolean
  /** Subscriptions that the client keeps for the whole run, together with its session. */
  keeps: readonly [filter: string, qos: QoS][]
  /** Filters that the client subscribes to and unsubscribes from at random. */
  tries: readonly string[]
  publishes: readonly string[]
  hasWill: boolean
}

const ROLES: readonly Role[] = [
  role('a', 'k1', {
    persistent: true,
    keeps: [
      ['d/+', 2],
      ['w/+', 2],
    ],
  }),
  role('a', 'k2', {
    persistent: true,
    keeps: [
      ['d/+', 1],
      ['r/+', 1],
    ],
    publishes: ['d', 'r'],
  }),
  role('a', 'k3', {
    persistent: true,
    keeps: [
      ['d/0', 2],
      ['s/+', 2],
      ['w/#', 1],
    ],
    hasWill: true,
  }),
  role('a', 'g1', { persistent: true, keeps: [['$share/g/s/+', 2]] }),
  role('a', 'g2', { persistent: true, keeps: [['$share/g/s/+', 1]], hasWill: true }),
  role('a', 'g3', { tries: ['$share/g/s/+', '$share/h/s/+'] }),
  role('a', 'p1', { persistent: true, publishes: ['d', 's'], tries: ['d/1', 'd/+', 'r/#'], hasWill: true }),
  role('a', 'p2', { persistent: true, publishes: ['d', 'r'], tries: ['d/2', 's/#'], hasWill: true }),
  role('a', 't1', { publishes: ['d', 's', 'r'], keeps: [['d/+', 2]], hasWill: true }),
  role('a', 't2', {
    publishes: ['d'],
    keeps: [
      ['d/#', 1],
      ['r/+', 1],
    ],
  }),
  role('b', 'k1', { persistent: true, keeps: [['#', 2]] }),
  role('b', 'p1', { persistent: true, publishes: ['d', 's', 'r'], keeps: [['d/3', 1]], hasWill: true }),
  role('b', 't1', { publishes: ['d'], tries: ['#', '$share/g/s/+'] }),
]

const TOPICS = 4
/** The client abandons a CONNECT that is not answered within this time. */
const PATIENCE_MS = 4_000

function role(tenant: string, id: string, fields: Partial<Role>): Role {
  return { tenant, id, persistent: false, keeps: [], tries: [], publishes: [], hasWill: false, ...fields }
}

/** One client, whose actions the seed decides. */
export class Persona {
  readonly role: Role
  readonly device: Device
  readonly #it: BrokerWorld
  readonly #ledger: PublishHistory
  readonly #random: Random
  readonly #actMs: number
  #connecting: ClientConnection | null = null
  #still = false

  constructor(it: BrokerWorld, ledger: PublishHistory, role: Role, actMs: number) {
    const { random } = it.world
    this.role = role
    this.#it = it
    this.#ledger = ledger
    this.#random = random
    this.#actMs = actMs
    this.device = new Device(it, ledger, {
      tenant: role.tenant,
      id: role.id,
      persistent: role.persistent,
      version: random.below(4) === 0 ? 4 : 5,
      receiveMaximum: oneOf(random, [2, 5, 20]),
      keepAliveSeconds: oneOf(random, [0, 2, 10]),
      reusesPacketIds: random.below(2) === 0,
    })
    this.device.onConnected = (link) => this.#connected(link)
    this.device.onLost = (link) => this.#lost(link)
    this.#next()
  }

  /** Ends the client's activity: it stays connected, keeps its subscriptions and stops publishing. */
  settle(): void {
    this.#still = true
    this.device.current?.go()
  }

  /** Whether the client has all its permanent subscriptions and no requests in flight. */
  get settled(): boolean {
    const { device, role } = this
    return device.connected && device.idle && role.keeps.every(([filter]) => device.filters.includes(filter))
  }

  #next(): void {
    this.#it.world.clock.after(this.#random.float() * this.#actMs * 2, () => {
      // The client had moved to another node, which did not accept it.
      if (this.device.current?.deaf && this.#connecting === null) this.device.current.end('cut')
      if (!this.device.connected) this.#reconnect()
      else if (!this.#still) this.#act()
      else this.#catchUp()
      this.#next()
    })
  }

  #act(): void {
    const { device } = this
    const dice = this.#random.below(100)
    if (dice < 72) this.#publish()
    else if (dice < 80) this.#change()
    else if (dice < 84) device.current!.end(oneOf(this.#random, ['cut', 'cut', 'silent', 'will']))
    else if (dice < 86) device.current!.end('disconnect')
    else if (dice < 89) this.#moveOn()
    else if (dice < 92) this.#stall()
    else this.#catchUp()
  }

  #publish(): void {
    const { publishes } = this.role
    if (publishes.length === 0) return
    const burst = 1 + this.#random.below(3)
    for (let i = 0; i < burst; i++) {
      const kind = oneOf(this.#random, publishes)
      const qos = oneOf(this.#random, [0, 1, 1, 2, 2] as const)
      this.device.publish({ topic: `${kind}/${this.#random.below(TOPICS)}`, qos, retain: kind === 'r' })
    }
  }

  #change(): void {
    const { tries } = this.role
    if (tries.length === 0 || this.device.changing) return
    const filter = oneOf(this.#random, tries)
    if (this.device.filters.includes(filter)) this.device.unsubscribe(filter)
    // Avoid overlapping filters in one session, because the number of copies would then be up to the broker.
    else if (this.device.filters.length === 0) this.device.subscribe(filter, oneOf(this.#random, [0, 1, 2]))
  }

  /** Subscribes to any permanent filters that are missing. */
  #catchUp(): void {
    if (!this.device.idle) return
    const missing = this.role.keeps.find(([filter]) => !this.device.filters.includes(filter))
    if (missing !== undefined) this.device.subscribe(...missing)
  }

  /** Reconnects to the same node or another one, sometimes with two connections at once. */
  #moveOn(): void {
    const old = this.device.current!
    if (this.#random.below(2) === 0) old.deaf = true
    this.#connect(this.#anyNode())
    if (this.#random.below(3) === 0) this.#connect(this.#anyNode())
  }

  #stall(): void {
    const link = this.device.current!
    link.stop()
    this.#it.world.clock.after(this.#random.below(1_500), () => link.go())
  }

  #reconnect(): void {
    const { world } = this.#it
    if (this.#connecting === null) this.#connect(this.#anyNode())
    else if (world.elapsedMs - this.#connecting.connectedMs > PATIENCE_MS) this.#connecting.end('cut')
  }

  #connect(machine: Machine): void {
    const { role, device } = this
    const gives = role.keeps.length === 0 && this.#random.below(10) === 0 && !this.#still
    const will = role.hasWill && !this.#still && this.#random.below(2) === 0 ? this.#will() : undefined
    this.#connecting = device.connect(machine, { cleanStart: gives, ...(will === undefined ? {} : { will }) })
  }

  #will(): WillPlan {
    const { device } = this
    const qos = oneOf(this.#random, [1, 2] as const)
    const topic = `w/${device.id}`
    const publish = this.#ledger.add({ topic, qos, tenant: device.tenant, publisher: device.name, ...WILL })
    publish.attempts = 1
    return { publish, delaySeconds: device.version === 5 ? oneOf(this.#random, [0, 0, 1, 3]) : 0 }
  }

  #anyNode(): Machine {
    return oneOf(this.#random, this.#it.machines)
  }

  #connected(link: ClientConnection): void {
    if (this.#connecting === link) this.#connecting = null
    this.#catchUp()
  }

  #lost(link: ClientConnection): void {
    if (this.#connecting === link) this.#connecting = null
  }
}

const WILL = { retain: false, will: true } as const

export function people(it: BrokerWorld, ledger: PublishHistory, { actMs }: Plan): Persona[] {
  return ROLES.map((each) => new Persona(it, ledger, each, actMs))
}

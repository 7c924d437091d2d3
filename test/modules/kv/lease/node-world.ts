import {
  type LeaseOptions,
  type LeaseRequest,
  type LeaseResponse,
  NODE_LEASE,
  NodeHolder,
  NodeLeader,
} from '../../../../src/kv/lease/index.ts'
import { type GroupOptions, type Member, type MemberHooks, SimulatedRaftGroup } from './group.ts'

/** Planted bugs that the simulation must detect. */
export type NodeLeaseBug = 'fences-early' | 'leader-waits-not' | 'acts-unasked' | 'sleep-unnoticed'

const RANGE = 'r1'
const SESSIONS = ['a', 'b', 'c', 'd']

interface Attached {
  host: string
  incarnation: number
  connection: string
}

/** The range's session state up to some log index. */
class Sessions {
  readonly attached = new Map<string, Attached>()
  readonly fenced = new Map<string, number>()

  apply(text: string): { type: string; host: string; incarnation: number } | null {
    const [type = '', session = '', host = '', number = '', connection = ''] = text.split(' ')
    const incarnation = Number(number)
    const now = this.attached.get(session)
    if (type === 'fence') {
      this.fenced.set(host, Math.max(incarnation, this.fenced.get(host) ?? 0))
      for (const [name, it] of this.attached) {
        if (it.host === host && it.incarnation <= incarnation) this.attached.delete(name)
      }
    } else if (type === 'attach') {
      if (now !== undefined || incarnation <= (this.fenced.get(host) ?? 0)) return null
      this.attached.set(session, { host, incarnation, connection })
    } else if (type === 'detach') {
      if (now?.connection !== connection) return null
      this.attached.delete(session)
    } else return null
    return { type, host, incarnation }
  }

  has(host: string, incarnation: number): boolean {
    return [...this.attached.values()].some((it) => it.host === host && it.incarnation === incarnation)
  }
}

interface Replica {
  sessions: Sessions
  leader: NodeLeader | null
  proposedMs: Map<string, number>
  /** The lease requests that wait for the next confirmation. */
  waiting: (() => void)[]
}

interface Node {
  holder: NodeHolder
  /** Connections by session: those being attached, and those already attached. */
  pending: Map<string, string>
  open: Map<string, string>
}

type Message =
  | { request: LeaseRequest }
  | { answer: LeaseResponse }
  | { attach: string; incarnation: number; connection: string }
  | { attached: string; connection: string }
  | { kick: string; connection: string }
  | { closed: string; connection: string }

/**
 * Simulates nodes that attach, take over and serve sessions while they crash, stall and get partitioned. It checks that
 * a node serves a session only while the log names it as the owner.
 */
export class NodeWorld implements MemberHooks {
  readonly group: SimulatedRaftGroup
  acts = 0
  fences = 0
  closes = 0
  fencedAlive = 0
  /** The committed state, which is the ground truth. */
  readonly #truth = new Sessions()
  #known = 0
  readonly #replicas = new Map<Member, Replica>()
  readonly #nodes = new Map<Member, Node>()
  /** The incarnation counters, which each node keeps on its disk. */
  readonly #incarnations = new Map<Member, number>()
  readonly #mistake: NodeLeaseBug | null
  readonly #lease: LeaseOptions
  #connection = 0

  /** @param closeMs the holders' `closeMs`, on which safety must not depend */
  constructor(options: GroupOptions, closeMs: number, mistake: NodeLeaseBug | null = null) {
    this.#mistake = mistake
    this.#lease = { ...NODE_LEASE, closeMs }
    this.group = new SimulatedRaftGroup(options, this)
    const { world, random } = this.group
    const connect = () => {
      world.clock.after(random.float() * 600, connect)
      this.#connect(this.group.any())
    }
    const act = () => {
      world.clock.after(random.float() * 20, act)
      this.#act(this.group.any())
    }
    connect()
    act()
  }

  started(member: Member): void {
    if (member.host !== null) {
      const sessions = new Sessions()
      for (let index = 0; index <= member.host.app.index; index++) sessions.apply(this.group?.log[index] ?? '')
      this.#replicas.set(member, { sessions, leader: null, proposedMs: new Map(), waiting: [] })
      return
    }
    const incarnation = (this.#incarnations.get(member) ?? 0) + 1
    this.#incarnations.set(member, incarnation)
    const holder = new NodeHolder(member.name, incarnation, this.#lease)
    holder.enter(RANGE, 1)
    this.#nodes.set(member, { holder, pending: new Map(), open: new Map() })
  }

  led(member: Member, leads: boolean): void {
    const replica = this.#replicas.get(member)!
    const electedMs = this.#mistake === 'leader-waits-not' ? Number.NEGATIVE_INFINITY : this.group.clock(member)
    replica.leader = leads ? new NodeLeader(electedMs, this.#lease) : null
    replica.proposedMs.clear()
    replica.waiting = []
    this.#ready.delete(member)
  }
  readonly #ready = new Set<Member>()

  confirmed(member: Member, sentMs: number): void {
    const { leader, sessions, waiting } = this.#replicas.get(member)!
    if (leader === null) return
    leader.confirmed(sentMs)
    for (const respond of waiting.splice(0)) respond()
    if (this.#ready.has(member)) return
    this.#ready.add(member)
    const fenced = [...sessions.fenced].map(([host, incarnation]) => ({ host, incarnation }))
    leader.ready([...sessions.attached.values()], fenced, 1)
  }

  committed(member: Member, index: number, text: string): void {
    if (index > this.#known) {
      this.#known = index
      if (this.#truth.apply(text)?.type === 'fence') this.fences++
    }
    const replica = this.#replicas.get(member)
    if (replica === undefined) return
    const before = text.startsWith('detach') ? replica.sessions.attached.get(text.split(' ')[1]!) : undefined
    const done = replica.sessions.apply(text)
    const { leader } = replica
    if (done === null || leader === null || !this.#ready.has(member)) return
    if (done.type === 'fence') leader.fenced(done.host, done.incarnation)
    else if (done.type === 'attach') {
      leader.attached(done.host, done.incarnation)
      const [, session = '', host = '', , connection = ''] = text.split(' ')
      this.group.send(member, host, { attached: session, connection } satisfies Message)
    } else if (before !== undefined && !replica.sessions.has(before.host, before.incarnation)) {
      leader.detached(before.host, before.incarnation)
    }
  }

  onMessage(member: Member, from: string, received: unknown): void {
    const message = received as Message
    const replica = this.#replicas.get(member)
    if (replica !== undefined) this.#serve(member, replica, from, message)
    else this.#listen(member, this.#nodes.get(member)!, from, message)
  }

  slept(member: Member): void {
    if (this.#mistake === 'sleep-unnoticed') return
    const node = this.#nodes.get(member)
    if (node !== undefined && node.holder.clockStalled().length > 0) this.#expire(node)
    this.#replicas.get(member)?.leader?.clockStalled(this.group.clock(member))
  }

  /** A resumed process first completes the action that the stall interrupted. */
  resumed(member: Member): void {
    this.#act(member)
  }

  woke(member: Member): void {
    const nowMs = this.group.clock(member)
    const node = this.#nodes.get(member)
    if (node !== undefined) {
      const { requests, close } = node.holder.tick(nowMs)
      if (close.length > 0) this.#expire(node)
      for (const { request } of requests) this.#sendToReplicas(member, { request })
      return
    }
    const { leader, proposedMs } = this.#replicas.get(member)!
    for (const { host, incarnation } of leader?.toFence(this.#mistake === 'fences-early' ? nowMs + 3_000 : nowMs) ??
      []) {
      const text = `fence - ${host} ${incarnation}`
      if (nowMs - (proposedMs.get(text) ?? Number.NEGATIVE_INFINITY) < 500) continue
      proposedMs.set(text, nowMs)
      this.group.propose(member, text)
    }
  }

  /** Returns the number of nodes that could serve sessions now. */
  able(): number {
    return [...this.#nodes].filter(([member, { holder }]) => holder.holds(RANGE, this.group.clock(member))).length
  }

  /** Handles a message on the range's leader. */
  #serve(member: Member, { leader, sessions, waiting }: Replica, from: string, message: Message): void {
    if (leader === null || !this.#ready.has(member)) return
    const nowMs = this.group.clock(member)
    if ('request' in message) {
      const respond = () => {
        const answer = leader.handleRequest(message.request, this.group.clock(member), nowMs)
        this.group.send(member, from, { answer } satisfies Message)
      }
      if (message.request.sequence % 2 === 0) respond()
      else waiting.push(respond)
    } else if ('attach' in message) {
      // As in the session store, only applying the entry rejects a fenced node.
      const now = sessions.attached.get(message.attach)
      if (now === undefined) {
        this.group.propose(member, `attach ${message.attach} ${from} ${message.incarnation} ${message.connection}`)
      } else {
        this.group.send(member, now.host, { kick: message.attach, connection: now.connection } satisfies Message)
      }
    } else if ('closed' in message) {
      const now = sessions.attached.get(message.closed)
      if (now?.connection === message.connection) {
        this.group.propose(member, `detach ${message.closed} - 0 ${message.connection}`)
      }
    }
  }

  #listen(member: Member, node: Node, from: string, message: Message): void {
    const nowMs = this.group.clock(member)
    if ('answer' in message) {
      if (node.holder.handleResponse(RANGE, message.answer, nowMs).length > 0) this.#close(node)
      if (node.holder.state === 'fenced') this.#comeBack(member, node)
    } else if ('attached' in message) {
      if (node.open.get(message.attached) === message.connection) return
      const wished = node.pending.get(message.attached) === message.connection
      if (wished) node.pending.delete(message.attached)
      if (wished && node.holder.holds(RANGE, nowMs)) node.open.set(message.attached, message.connection)
      else this.group.send(member, from, { closed: message.attached, connection: message.connection })
    } else if ('kick' in message) {
      if (node.pending.get(message.kick) === message.connection) node.pending.delete(message.kick)
      if (node.open.get(message.kick) === message.connection) node.open.delete(message.kick)
      this.group.send(member, from, { closed: message.kick, connection: message.connection })
    }
  }

  /** When its lease ends, a node either closes its connections or keeps them, to resume them with the next grant. */
  #expire(node: Node): void {
    if (this.group.random.below(2) === 0) this.#close(node)
  }

  #close({ pending, open }: Node): void {
    this.closes += open.size
    pending.clear()
    open.clear()
  }

  /** Recovers a live process that a range has fenced. */
  #comeBack(member: Member, node: Node): void {
    this.fencedAlive++
    this.#close(node)
    const incarnation = this.#incarnations.get(member)! + 1
    this.#incarnations.set(member, incarnation)
    node.holder.reincarnate(incarnation)
    node.holder.registered(incarnation)
  }

  #connect(member: Member): void {
    const node = this.#nodes.get(member)
    if (node === undefined || member.paused || !node.holder.holds(RANGE, this.group.clock(member))) return
    const session = SESSIONS[this.group.random.below(SESSIONS.length)]!
    if (node.open.has(session)) return
    const connection = `c${++this.#connection}`
    node.pending.set(session, connection)
    this.#sendToReplicas(member, { attach: session, incarnation: node.holder.incarnation, connection })
  }

  #act(member: Member): void {
    const node = this.#nodes.get(member)
    if (node === undefined || member.paused) return
    if (this.#mistake !== 'acts-unasked' && !node.holder.holds(RANGE, this.group.clock(member))) return
    for (const [session, connection] of node.open) {
      this.acts++
      const owner = this.#truth.attached.get(session)
      if (owner?.connection !== connection) {
        throw new Error(`${member.name} acts on "${session}", which belongs to ${owner?.host ?? 'nobody'}`)
      }
    }
  }

  #sendToReplicas(member: Member, message: Message): void {
    for (const replica of this.#replicas.keys()) this.group.send(member, replica.name, message)
  }
}

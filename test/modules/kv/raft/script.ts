import type {
  ConfigChange,
  ConfState,
  Entry,
  Input,
  MemberChange,
  Message,
  Persisted,
  RaftLimits,
  Ready,
  ReplicaId,
} from '../../../../src/kv/raft/index.ts'
import { NO_CONFIG } from '../../../../src/kv/raft/index.ts'
import { Disk, RaftDriver, type SentMessage, textOf } from './host.ts'

/**
 * A random source that always returns 0, so every election timeout is `electionTicks`, or `suspectTicksMin` under
 * suspicion.
 */
const LOWEST = { float: () => 0, below: () => 0 }
const LIMITS: Partial<RaftLimits> = { electionTicks: 10, heartbeatTicks: 3, quiesceTicks: 0, suspectTicksMin: 2 }

/**
 * A Raft group driven by script commands. Disks are instant unless made slow, and messages are queued until delivered.
 */
export class ScriptedGroup {
  readonly #hosts = new Map<ReplicaId, RaftDriver>()
  readonly #disks = new Map<ReplicaId, Disk>()
  readonly #slow = new Set<ReplicaId>()
  readonly #reports = new Map<ReplicaId, Persisted[]>()
  readonly #cuts = new Set<string>()
  #messages: SentMessage[] = []
  #config: ConfState = NO_CONFIG
  #limits = { ...LIMITS }
  #out: string[] = []
  #context = 0

  run(command: string): string[] {
    this.#out = []
    const { name, words, options } = parse(command)
    const ids = words.filter((word) => /^n\d+$/.test(word)).map(idOf)
    this.#execute(name, ids, words, options)
    return this.#out.length === 0 ? ['nothing'] : this.#out
  }

  #execute(name: string, ids: ReplicaId[], words: string[], options: Record<string, string>): void {
    switch (name) {
      case 'limits':
        for (const [key, value] of Object.entries(options)) Object.assign(this.#limits, { [key]: Number(value) })
        return this.#print('ok')
      case 'group':
        return this.#group(ids, options)
      case 'disk':
        return this.#disk(ids[0]!, options)
      case 'join':
        return this.#join(ids[0]!)
      case 'tick':
        return this.#tick(ids, Number(options.count ?? 1))
      case 'deliver':
        return this.#deliver(words, Number(options.max ?? 1_000), true)
      case 'settle':
        return this.#settle()
      case 'run':
        return this.#runTicks(ids, Number(options.count ?? 1))
      case 'elect':
        return this.#elect(ids[0]!)
      case 'drop':
        this.#messages = this.#messages.filter((message) => !matches(message, words))
        return
      case 'late':
      case 'twice':
        return this.#reorder(words, name === 'twice')
      case 'queued':
        return this.#print(...this.#messages.map(showMessage))
      case 'cut':
        this.#cuts.add(`${ids[0]}>${ids[1]}`)
        return
      case 'isolate':
        return this.#isolate(ids)
      case 'heal':
        return this.#cuts.clear()
      default:
        this.#request(name, ids, words, options)
    }
  }

  #request(name: string, ids: ReplicaId[], words: string[], options: Record<string, string>): void {
    const id = ids[0]!
    switch (name) {
      case 'propose':
        for (const text of words.slice(1)) {
          const early = options.early === 'yes'
          this.#hosts.get(id)!.node.step({ type: 'propose', data: bytes(text), context: ++this.#context, early })
        }
        return this.#drain(id)
      case 'change':
        return this.#step(id, { type: 'change', ...changeOf(words), data: bytes(''), context: ++this.#context })
      case 'read': {
        const witness = options.term === undefined ? undefined : { replica: ids[1]!, term: Number(options.term) }
        for (let count = Number(options.count ?? 1); count > 0; count--) {
          this.#hosts.get(id)!.node.step({ type: 'read', context: ++this.#context, witness })
        }
        return this.#drain(id)
      }
      case 'transfer':
        return this.#step(id, { type: 'transfer', to: ids[1]!, context: ++this.#context })
      case 'campaign':
        return this.#step(id, { type: 'campaign' })
      case 'stopping':
        return this.#step(id, { type: 'stopping' })
      case 'suspect':
        return this.#step(id, { type: 'suspect', id: ids[1]! })
      case 'unreachable':
        return this.#step(id, { type: 'unreachable', id: ids[1]! })
      case 'report-snapshot':
        return this.#step(id, { type: 'snapshot-report', id: ids[1]!, arrived: words.includes('arrived') })
      case 'lease':
        return this.#step(id, { type: 'lease', held: words.includes('held') })
      case 'slow':
        this.#slow.add(id)
        return
      case 'sync':
        return this.#sync(id, Number(options.count ?? 1_000), !words.includes('silent'))
      case 'writes':
        return this.#writes(id)
      case 'report':
        return this.#report(id, Number(options.write))
      default:
        this.#lifecycle(name, ids, options)
    }
  }

  #lifecycle(name: string, ids: ReplicaId[], options: Record<string, string>): void {
    const id = ids[0]!
    switch (name) {
      case 'fast':
        this.#slow.delete(id)
        return this.#sync(id, 1_000, true)
      case 'crash':
        this.#hosts.get(id)!.crash(Number(options.survive ?? 0))
        this.#hosts.delete(id)
        this.#reports.delete(id)
        return
      case 'empty':
        this.#hosts.get(id)!.crash(1_000)
        this.#disks.get(id)!.empty({ index: Number(options.index), term: Number(options.term) })
        return this.#start(id)
      case 'start':
        this.#slow.delete(id)
        return this.#start(id)
      case 'compact':
        return this.#hosts.get(id)!.compactNow(Number(options.to))
      case 'log':
        return this.#print(...ids.map((each) => showLog(this.#hosts.get(each)!)))
      case 'peers':
        for (const peer of this.#hosts.get(id)!.node.peers()) {
          this.#print(
            `n${peer.id} ${peer.state} match=${peer.match} next=${peer.next}${peer.active ? '' : ' silent'}${peer.lost ? ' lost' : ''}`,
          )
        }
        return
      case 'show':
        for (const host of this.#hosts.values()) this.#print(showStatus(host))
        return
      default:
        throw new Error(`Unknown command "${name}"`)
    }
  }

  #group(ids: ReplicaId[], options: Record<string, string>): void {
    const learners = (options.learners ?? '').split(',').filter(Boolean).map(idOf)
    this.#config = { ...NO_CONFIG, voters: ids, learners }
    for (const id of [...ids, ...learners]) {
      const disk = new Disk()
      disk.begin(this.#config)
      this.#disks.set(id, disk)
      this.#start(id)
    }
    this.#print('ok')
  }

  /** Sets the contents of a replica's disk before it starts, given the terms of its entries. */
  #disk(id: ReplicaId, options: Record<string, string>): void {
    const disk = this.#disks.get(id)!
    disk.begin(this.#config, (options.terms ?? '').split(',').filter(Boolean).map(Number))
    if (options.term !== undefined) disk.hardState = { ...disk.hardState, term: Number(options.term) }
    this.#start(id)
    this.#print(showLog(this.#hosts.get(id)!))
  }

  #join(id: ReplicaId): void {
    this.#disks.set(id, new Disk())
    this.#start(id)
  }

  #start(id: ReplicaId): void {
    this.#hosts.set(
      id,
      new RaftDriver({
        id,
        disk: this.#disks.get(id)!,
        random: LOWEST,
        limits: this.#limits,
        send: (message) => this.#messages.push(message),
        observe: (ready) => this.#observe(id, ready),
        wrote: () => {},
      }),
    )
    this.#reports.set(id, [])
  }

  /** Moves the first matching message to the end of the queue, or with `again` appends a duplicate. */
  #reorder(words: readonly string[], again: boolean): void {
    const at = this.#messages.findIndex((message) => matches(message, words))
    this.#messages.push(again ? this.#messages[at]! : this.#messages.splice(at, 1)[0]!)
  }

  #tick(ids: ReplicaId[], count: number): void {
    for (let at = 0; at < count; at++) for (const id of ids) this.#step(id, { type: 'tick' })
  }

  #step(id: ReplicaId, input: Input): void {
    const host = this.#hosts.get(id)!
    const slept = host.node.quiescent
    host.step(input)
    if (slept !== host.node.quiescent) this.#print(slept ? `n${id} wakes` : `n${id} sleeps`)
    this.#syncFast(id)
  }

  #drain(id: ReplicaId): void {
    this.#hosts.get(id)!.drain()
    this.#syncFast(id)
  }

  #syncFast(id: ReplicaId): void {
    if (!this.#slow.has(id)) this.#sync(id, 1_000, true)
  }

  #sync(id: ReplicaId, count: number, report: boolean): void {
    const host = this.#hosts.get(id)!
    for (let at = 0; at < count && host.queue.length > 0; at++) {
      const persisted = host.finishWrite()
      if (persisted === null) continue
      if (report) host.step(persisted)
      else this.#reports.get(id)!.push(persisted)
    }
  }

  #writes(id: ReplicaId): void {
    for (const { persisted, entries, hardState, afterPersist } of this.#hosts.get(id)!.queue) {
      const state = `term=${hardState?.term} vote=${nameOf(hardState?.vote ?? null)} commit=${hardState?.commit}`
      const what = persisted === null ? 'nothing' : `write ${persisted.write}: ${showEntries(entries)} ${state}`
      this.#print(`${what}${afterPersist.length > 0 ? `, then ${afterPersist.map(showMessage).join('; ')}` : ''}`)
    }
  }

  #report(id: ReplicaId, write: number): void {
    const report = this.#reports.get(id)!.find((each) => each.write === write)!
    this.#print(`write ${write} is on disk: up to ${report.index}/${report.term}`)
    this.#step(id, report)
  }

  #deliver(words: readonly string[], max: number, loud: boolean): void {
    for (let count = 0; count < max; count++) {
      const at = this.#messages.findIndex((message) => matches(message, words))
      if (at < 0) return
      const [message] = this.#messages.splice(at, 1)
      const arrives = this.#hosts.has(message!.to) && !this.#cuts.has(`${message!.from}>${message!.to}`)
      if (loud) this.#print(`${showMessage(message!)}${arrives ? '' : ' (lost)'}`)
      if (arrives) this.#step(message!.to, { type: 'message', message: message! })
    }
  }

  /** Delivers all messages, and prints only the results. */
  #settle(): void {
    this.#deliver([], 10_000, false)
  }

  /** Runs ticks, delivering all messages immediately. */
  #runTicks(ids: ReplicaId[], count: number): void {
    for (let at = 0; at < count; at++) {
      this.#tick(ids, 1)
      this.#settle()
    }
  }

  /** Elects a replica without printing the details. */
  #elect(id: ReplicaId): void {
    this.#step(id, { type: 'campaign' })
    this.#settle()
    const { role, term, lastIndex } = this.#hosts.get(id)!.node.status()
    this.#out = [role === 'leader' ? `n${id} leads in term ${term} from entry ${lastIndex} on` : `n${id} is ${role}`]
  }

  #isolate(ids: ReplicaId[]): void {
    for (const id of ids) {
      for (const other of this.#disks.keys()) {
        if (ids.includes(other)) continue
        this.#cuts.add(`${id}>${other}`)
        this.#cuts.add(`${other}>${id}`)
      }
    }
  }

  #observe(id: ReplicaId, ready: Ready): void {
    const { leadership, snapshot, committed, configs, accepted, refused, reads, received } = ready
    if (leadership !== null) {
      const { role, term, leader } = leadership
      this.#print(`n${id} ${role} term=${term} leader=${nameOf(leader)}`)
    }
    if (snapshot !== null) this.#print(`n${id} installs a snapshot at ${snapshot.index}/${snapshot.term}`)
    if (committed.length > 0) this.#print(`n${id} applies ${showEntries(committed)}`)
    for (const { config } of configs) this.#print(`n${id} has ${showConfig(config)}`)
    for (const { context, index, term } of accepted) this.#print(`n${id} request ${context} is entry ${index}/${term}`)
    for (const { context, code, message } of refused) this.#print(`n${id} request ${context} ${code}: ${message}`)
    for (const { context, index } of reads) this.#print(`n${id} read ${context} may see ${index}`)
    if (received > 0) this.#print(`n${id} learns that a majority has received ${received}`)
  }

  #print(...lines: string[]): void {
    this.#out.push(...lines)
  }
}

function parse(command: string): { name: string; words: string[]; options: Record<string, string> } {
  const [name = '', ...rest] = command.split(' ')
  const pairs = rest.filter((word) => word.includes('=')).map((word) => word.split('=') as [string, string])
  return { name, words: rest.filter((word) => !word.includes('=')), options: Object.fromEntries(pairs) }
}

/** Whether a message matches all filters: a direction (`n1>n2`), one end (`n1>` or `>n2`), or a message type. */
function matches(message: Message, words: readonly string[]): boolean {
  return words.every((word) => {
    if (!word.includes('>')) return message.type === word
    const [from, to] = word.split('>')
    return (from === '' || message.from === idOf(from!)) && (to === '' || message.to === idOf(to!))
  })
}

/**
 * Parses a change: `+n4` adds a voter, `?n4` adds a learner, `-n4` removes. An empty list leaves the joint
 * configuration.
 */
function changeOf(words: readonly string[]): { change: ConfigChange } {
  const types = { '+': 'add-voter', '?': 'add-learner', '-': 'remove' } as const
  const members: MemberChange[] = []
  for (const word of words.slice(1)) {
    const type = types[word[0] as keyof typeof types]
    if (type !== undefined) members.push({ type, id: idOf(word.slice(1)) })
  }
  return { change: { members, leave: words.includes('explicit') ? 'explicit' : 'auto' } }
}

function showMessage(message: Message): string {
  const head = `n${message.from}>n${message.to} ${message.type} term=${message.term}`
  switch (message.type) {
    case 'append': {
      const { previousIndex, previousTerm, entries, commit, answer } = message
      const tail = answer === 'none' ? ' silent' : answer === 'received' ? ' wants-receipt' : ''
      return `${head} after ${previousIndex}/${previousTerm}: ${showEntries(entries)} commit=${commit}${tail}`
    }
    case 'append-answer': {
      const { accepted, index, hintIndex, hintTerm } = message
      return `${head} ${accepted ? `has ${index}` : `refuses ${index} hint=${hintIndex}/${hintTerm}`}`
    }
    case 'received':
      return `${head} ${message.index}`
    case 'heartbeat':
      return `${head} commit=${message.commit} round=${message.round}${message.quiesce ? ' sleep' : ''}`
    case 'heartbeat-answer':
      return `${head} round=${message.round}`
    case 'vote-request': {
      const { pre, lastIndex, lastTerm, transfer } = message
      return `${head}${pre ? ' pre' : ''} last=${lastIndex}/${lastTerm}${transfer ? ' transfer' : ''}`
    }
    case 'vote-answer':
      return `${head}${message.pre ? ' pre' : ''} ${message.granted ? 'yes' : 'no'}`
    case 'snapshot':
      return `${head} ${message.snapshot.index}/${message.snapshot.term}`
    default:
      return head
  }
}

function showEntries(entries: readonly Entry[]): string {
  if (entries.length === 0) return '-'
  return entries.map(({ index, term, type, ...rest }) => `${index}/${term}${showData(type, rest)}`).join(' ')
}

function showData(type: Entry['type'], rest: Pick<Entry, 'data' | 'change'>): string {
  if (type === 'command') return `=${textOf(rest as Entry)}`
  return type === 'empty' ? '' : '=config'
}

function showLog(host: RaftDriver): string {
  const { node, disk } = host
  const { lastIndex, persisted, commit } = node.status()
  const stored = disk.entries(disk.firstIndex(), disk.lastIndex() + 1, 1 << 20)
  return `n${host.id} disk ${showEntries(stored)} (log ends at ${lastIndex}, known to be on disk ${persisted}, commit ${commit})`
}

function showStatus({ id, node }: RaftDriver): string {
  const { role, term, leader, commit, lastIndex, quiescent } = node.status()
  const tail = quiescent ? ' asleep' : ''
  return `n${id} ${role} term=${term} leader=${nameOf(leader)} commit=${commit} last=${lastIndex}${tail}`
}

function showConfig({ voters, outgoing, learners, learnersNext }: ConfState): string {
  const parts = Object.entries({ voters, outgoing, learners, learnersNext }).filter(([, ids]) => ids.length > 0)
  return parts.map(([name, ids]) => `${name}=${ids.map(nameOf).join(',')}`).join(' ')
}

function idOf(name: string): ReplicaId {
  return Number(name.slice(1))
}

function nameOf(id: ReplicaId | null): string {
  return id === null ? '-' : `n${id}`
}

function bytes(text: string): Uint8Array {
  return Buffer.from(text)
}

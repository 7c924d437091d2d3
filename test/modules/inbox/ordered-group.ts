/** An ordered group on the bare coprocessor, with a model that follows its commands and effects and checks each assignment. */
import { assert } from '../../../src/base/assert.ts'
import { decodeGroup, type SharedGroupRecord } from '../../../src/inbox/groups/store/group-record.ts'
import type { Member, MemberDemand } from '../../../src/inbox/groups/store/types.ts'
import type { InboxLimits } from '../../../src/inbox/index.ts'
import { decodeQueueState } from '../../../src/inbox/queue/store/queue-record.ts'
import { inboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import type { Effect } from '../../../src/inbox/store/effects.ts'
import {
  groupInbox,
  inboxStart,
  KIND_GROUP,
  KIND_QUEUE_STATE,
  PART_ENTRY,
  partStart,
  sequenceKey,
  withKind,
} from '../../../src/inbox/store/schema.ts'
import type { Command, Response } from '../../../src/inbox/store/tables.ts'
import { LIMITS, message, TENANT } from './harness.ts'
import { Lone } from './lone.ts'

const key = inboxStart(TENANT, groupInbox({ tenant: TENANT, group: 'g', filter: 'f', ordered: true }))
const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const

interface Job {
  sequence: number
  key: string
  bytes: number
  /** The member that has it. */
  holder: string | null
  isBound: boolean
  /** Its member has exceeded the timeout, so its key need not wait for it. */
  isOverdue: boolean
}

interface Connection {
  inbox: string
  attachment: number
  credit: number
  packetBytesMax: number
}

export class OrderedGroup {
  readonly lone = new Lone()
  /** The unfinished jobs, in order. */
  readonly jobs = new Map<number, Job>()
  readonly online = new Map<string, Connection>()
  readonly log: { command: Command; nowMs: number }[] = []
  /** Null while the feature gate is closed. */
  timeoutMs: number | null
  readonly #limits: InboxLimits
  readonly #incarnation: number
  #attachments = 0
  #tail = 0

  constructor(timeoutMs: number | null, limits: Partial<InboxLimits> = {}) {
    this.timeoutMs = timeoutMs
    this.#limits = { ...LIMITS, ...limits }
    // This member stays offline, and keeps the queue.
    this.#incarnation = (this.#join('absent') as { incarnation: number }).incarnation
  }

  get record(): SharedGroupRecord {
    return decodeGroup(this.lone.reader.get(withKind(key, KIND_GROUP))!)
  }

  heldBy(holder: string | null): number[] {
    return [...this.jobs.values()].flatMap((job) => (job.holder === holder ? job.sequence : []))
  }

  publish(publisher: string, bytes = 1): void {
    const sequence = this.#tail + 1
    this.jobs.set(sequence, { sequence, key: publisher, bytes, holder: null, isBound: false, isOverdue: false })
    const delivery = { qos: 2, retain: false, standing: false, subscriptionIds: [], dedup: null } as const
    const job = message('x'.repeat(bytes), { publisher })
    this.#apply({ type: 'insert', key, incarnation: this.#incarnation, ...delivery, message: job })
    this.#tail = decodeQueueState(this.lone.reader.get(withKind(key, KIND_QUEUE_STATE))!).tail
  }

  /** Connects a member, or takes over its connection. */
  connect(inbox: string, credit: number, packetBytesMax = 0): void {
    this.#join(inbox)
    this.#return(inbox)
    this.online.set(inbox, { inbox, attachment: ++this.#attachments, credit, packetBytesMax })
    this.renew(inbox)
  }

  renew(name: string): void {
    const { attachment, credit, packetBytesMax } = this.online.get(name)!
    const { timeoutMs } = this
    const terms = timeoutMs === null ? {} : { handover: { timeoutMs, packetBytesMax } }
    const node = { node: name, nodeIncarnation: attachment }
    this.#apply({ type: 'member-open', ...this.#member(name), incarnation: 1, attachment, credit, ...node, ...terms })
  }

  disconnect(name: string, how: 'member-close' | 'member-timeout' | 'leave' | 'fence' = 'member-close'): void {
    const member = this.#member(name)
    if (how === 'fence') this.#apply({ type: 'fence', key, node: name, incarnation: this.online.get(name)!.attachment })
    this.online.delete(name)
    this.#return(name)
    if (how === 'member-timeout') this.expectTimeout(this.heldBy(name))
    if (how === 'leave') {
      for (const sequence of this.heldBy(name)) this.jobs.delete(sequence)
      this.#apply({ type: 'leave', key, member: name, incarnation: null })
    } else this.#apply(how === 'fence' ? { type: 'sweep-inbox', key } : { type: how, ...member })
  }

  trim(name: string, sequences: number[], { progress = 'steady', returned = [] }: Partial<MemberDemand> = {}): void {
    for (const sequence of sequences) this.jobs.delete(sequence)
    for (const first of returned)
      this.#return(name, (job) => job.key === this.jobs.get(first)!.key && job.sequence >= first)
    const demand = { credit: this.online.get(name)!.credit, progress, returned }
    this.#apply({ type: 'member-trim', ...this.#member(name), sequences, demand })
  }

  bind(name: string, sequence: number, released: boolean): void {
    this.jobs.get(sequence)!.isBound = true
    this.#apply({ type: 'member-bind', ...this.#member(name), sequence, packetId: sequence, released })
  }

  /** Returns false if the group refuses. */
  divide(): boolean {
    if (this.#apply({ type: 'divide', key, step: 'plan', depth: 0 }) === 'none') return false
    return this.#apply({ type: 'divide', key, step: 'cut', depth: 0 }) === 'done'
  }

  /** Checks for the release as the divider does. */
  isChildReadable(): boolean {
    this.#apply({ type: 'divide', key, step: 'cut', depth: 0 })
    return this.record.division!.readableDepth === 1
  }

  /** Lets the keys of these jobs move. */
  expectTimeout(sequences: readonly number[]): void {
    for (const job of sequences.map((sequence) => this.jobs.get(sequence)!)) {
      if (job.isBound) job.isOverdue = true
      else job.holder = null
    }
  }

  advance(ms: number): void {
    const { lone } = this
    lone.nowMs += ms
    for (const command of inboxCoprocessor.due!(lone.reader, lone.nowMs, 100, {})) {
      if (command.type === 'due') this.#apply(command)
    }
  }

  #join(member: string): Response {
    return this.#apply({ type: 'join', key, member, incarnation: 1, options, limits: this.#limits })
  }

  #member(member: string): Member {
    return { key, member, connection: `${member}/${this.online.get(member)!.attachment}` }
  }

  #return(name: string, selects: (job: Job) => boolean = () => true): void {
    for (const job of this.jobs.values()) if (job.holder === name && !job.isBound && selects(job)) job.holder = null
  }

  #apply(command: Command): Response {
    this.log.push({ command, nowMs: this.lone.nowMs })
    const [response] = this.lone.apply(...inboxCoprocessor.decode(inboxCoprocessor.encode([command])))
    for (const effect of this.lone.effects) {
      if (effect.type === 'dropped') this.#dropped(effect.count)
      else if (effect.type === 'assigned') this.#assigned(effect)
    }
    return response!
  }

  #dropped(count: number): void {
    const prefix = partStart(key, this.#incarnation, PART_ENTRY)
    const gone = this.heldBy(null).filter(
      (sequence) => this.lone.reader.get(sequenceKey(prefix, sequence)) === undefined,
    )
    assert(gone.length === count, `${count} drops were reported, but the waiting jobs [${gone}] are gone`)
    for (const sequence of gone) this.jobs.delete(sequence)
  }

  #assigned({ member, entry: { sequence } }: Extract<Effect, { type: 'assigned' }>): void {
    const job = this.jobs.get(sequence)
    assert(job?.holder === null, `${member} got ${sequence}, which was not waiting`)
    job.holder = member
    for (const other of this.jobs.values()) {
      if (other.key !== job.key || other.isOverdue) continue
      if (other.holder === null) assert(other.sequence > sequence, `${sequence} overtook ${other.sequence}`)
      else assert(other.holder === member, `${member} got ${sequence} while ${other.holder} had ${other.sequence}`)
    }
    const fits = ({ packetBytesMax }: Connection) => packetBytesMax === 0 || job.bytes < packetBytesMax
    assert(
      fits(this.online.get(member)!) || ![...this.online.values()].some(fits),
      `${sequence} is too large for ${member}`,
    )
  }
}

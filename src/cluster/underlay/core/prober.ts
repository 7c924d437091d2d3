import { choose } from '../../../base/time/clock.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type { Context } from './context.ts'
import type { LocalMember } from './local-member.ts'
import type { Address } from './member.ts'
import { isAliveOrSuspect, type Member, type MemberTable } from './member-table.ts'
import type { PingRequest } from './message.ts'

/** The state of the SWIM probe that is waiting for its target's ack. */
interface Probe {
  target: Member
  seq: number
  /**
   * The probed member's SWIM incarnation number when the probe began. The probe is cancelled if that number increases.
   */
  incarnation: number
  startMs: number
  /** When to start indirect probes if no ack has arrived. */
  directUntilMs: number
  deadlineMs: number
  /** Extends the deadline while the TCP fallback ping's connection is established. */
  graceMs: number
  indirect: boolean
  nacksExpected: number
  nacks: number
  /** Id of the TCP fallback ping, or 0 if none has been sent. */
  exchange: number
}

/** A ping sent on behalf of another member (an indirect probe). */
interface Relay {
  target: NodeId
  to: Address
  seq: number
  nackAtMs: number
  nacked: boolean
  endMs: number
}

const RELAYS_MAX = 256
/**
 * A member that probes a target on another's behalf sends a nack if the target does not respond. It does so after this
 * fraction of the probe timeout, so that the nack arrives before the probe ends. Source: Lifeguard, IV-A.
 */
const NACK_SHARE = 0.8
/** When a member becomes suspect, about this many other members probe it to confirm the suspicion. */
const CONFIRMERS = 8

/**
 * SWIM's failure detector. It probes each member once per round, in random order, which bounds the time to detect a
 * failure (SWIM 4.3). Members that other layers or peers report as unreachable are probed first.
 */
export class Prober {
  readonly #context: Context
  readonly #table: MemberTable
  readonly #own: LocalMember
  readonly #priorityTargets = new Set<NodeId>()
  readonly #relays = new Map<number, Relay>()
  #round: Member[] = []
  #position = 0
  #version = -1
  #probe: Probe | null = null
  #nextMs: number
  #seq: number

  constructor(context: Context, table: MemberTable, own: LocalMember, now: number) {
    this.#context = context
    this.#table = table
    this.#own = own
    this.#seq = context.random.below(2 ** 32)
    this.#nextMs = now + context.random.float() * context.options.probeIntervalMs
  }

  deadlineMs(): number {
    let deadline = this.#nextMs
    const probe = this.#probe
    if (probe !== null) deadline = probe.indirect ? probe.deadlineMs + probe.graceMs : probe.directUntilMs
    for (const relay of this.#relays.values())
      deadline = Math.min(deadline, relay.nacked ? relay.endMs : relay.nackAtMs)
    return deadline
  }

  tick(now: number): void {
    this.#tickRelays(now)
    if (this.#probe !== null) this.#advance(this.#probe, now)
    if (this.#probe === null && now >= this.#nextMs) this.#begin(now)
  }

  /** Schedules a member to be the next target of a SWIM probe. */
  probeNext(id: NodeId): void {
    const member = this.#table.get(id)
    if (member !== undefined && isAliveOrSuspect(member) && this.#probe?.target !== member)
      this.#priorityTargets.add(id)
  }

  /**
   * Randomly decides whether to probe a suspect member next. The probability is chosen so that about CONFIRMERS nodes
   * of the cluster probe it and can confirm the suspicion.
   */
  maybeConfirmSuspicion(id: NodeId): void {
    if (this.#context.random.float() * this.#table.hosts < CONFIRMERS) this.probeNext(id)
  }

  onAck(seq: number, id: NodeId, now: number): void {
    const relay = this.#relays.get(seq)
    if (relay !== undefined && relay.target === id) {
      this.#relays.delete(seq)
      this.#context.outbox.send(relay.to, { type: 'ack', seq: relay.seq, id })
    }
    if (this.#probe !== null && this.#probe.seq === seq && this.#probe.target.id === id) this.#succeed(this.#probe, now)
  }

  onNack(seq: number): void {
    if (this.#probe !== null && this.#probe.seq === seq && this.#probe.indirect) this.#probe.nacks++
  }

  /** Gives the target more time, because it is slow rather than dead. A suspect has had that time already. */
  onConnected(exchange: number): void {
    const probe = this.#probe
    if (probe?.exchange === exchange && probe.target.state === 'alive')
      probe.graceMs = this.#context.options.probeGraceMs
  }

  /**
   * A SWIM probe falls back to a ping over TCP. This handles the response to a TCP request, and returns false if that
   * request was not the current probe's ping.
   */
  onExchanged(exchange: number, ack: { seq: number; id: NodeId } | null, now: number): boolean {
    const probe = this.#probe
    if (probe === null || probe.exchange !== exchange) return false
    probe.graceMs = 0
    if (ack !== null && ack.seq === probe.seq && ack.id === probe.target.id) {
      this.#context.counters.probesByTcp++
      this.#succeed(probe, now)
    }
    return true
  }

  /** Handles a `ping-req` by pinging the target on the sender's behalf. */
  relay(request: PingRequest, from: Address, now: number): void {
    if (this.#relays.size >= RELAYS_MAX) {
      this.#context.counters.relaysRefused++
      return
    }
    const seq = this.#nextSeq()
    const { probeTimeoutMs, probeIntervalMs } = this.#context.options
    this.#relays.set(seq, {
      target: request.target,
      to: from,
      seq: request.seq,
      nackAtMs: now + probeTimeoutMs * NACK_SHARE,
      nacked: false,
      // Keep waiting for the target's ack after sending the nack, because the node that requested the indirect probe
      // may have longer timeouts and can still use a late ack.
      endMs: now + probeIntervalMs * 2,
    })
    this.#context.outbox.send(request.address, { type: 'ping', seq, target: request.target })
  }

  /**
   * Extends the deadlines of all SWIM probes after this process has stalled, so that the stall is not blamed on their
   * targets.
   */
  shift(ms: number): void {
    this.#nextMs += ms
    if (this.#probe === null) return
    this.#probe.startMs += ms
    this.#probe.directUntilMs += ms
    this.#probe.deadlineMs += ms
  }

  #advance(probe: Probe, now: number): void {
    // Cancel the SWIM probe if gossip has answered it in the meantime: the target is dead, has left, or has shown that
    // it is alive by raising its incarnation number.
    if (!isAliveOrSuspect(probe.target) || probe.target.incarnation > probe.incarnation) this.#probe = null
    else if (!probe.indirect && now >= probe.directUntilMs) this.#probeIndirectly(probe, now)
    else if (probe.indirect && now >= probe.deadlineMs + probe.graceMs) this.#fail(probe, now)
  }

  #begin(now: number): void {
    const { options, health, random } = this.#context
    const multiplier = health.multiplier
    this.#nextMs = now + options.probeIntervalMs * multiplier
    const target = this.#nextTarget()
    if (target === null) {
      this.#nextMs = now + options.probeIntervalMs * (0.5 + random.float() / 2)
      return
    }
    const seq = this.#nextSeq()
    this.#probe = {
      target,
      seq,
      incarnation: target.incarnation,
      startMs: now,
      directUntilMs: now + options.probeTimeoutMs * multiplier,
      deadlineMs: this.#nextMs,
      graceMs: 0,
      indirect: false,
      nacksExpected: 0,
      nacks: 0,
      exchange: 0,
    }
    this.#context.counters.probes++
    const ping = { type: 'ping', seq, target: target.id } as const
    // Include the suspicion, so that the suspect can refute it even if it missed the gossip. Lifeguard, IV-C ("buddy
    // system").
    const accusation = this.#table.accusation(target, this.#own.id)
    if (accusation === null) this.#context.outbox.send(target.record.address, ping)
    else this.#context.outbox.send(target.record.address, ping, accusation)
  }

  #probeIndirectly(probe: Probe, now: number): void {
    const { options, outbox, counters } = this.#context
    probe.indirect = true
    const { id, record } = probe.target
    const helpers = this.#table.pick(options.indirectProbes, (member) => member.state === 'alive' && member.id !== id)
    probe.nacksExpected = helpers.length
    counters.indirectProbes += helpers.length
    const request = { type: 'ping-req', seq: probe.seq, target: id, address: record.address } as const
    for (const helper of helpers) outbox.send(helper.record.address, request)
    const ping = { type: 'ping', seq: probe.seq, target: id } as const
    const timeoutMs = Math.max(1, Math.ceil(probe.deadlineMs - now))
    probe.exchange = outbox.exchange(record.address, timeoutMs, [ping], true, options.probeGraceMs)
  }

  #succeed(probe: Probe, now: number): void {
    this.#probe = null
    this.#context.health.add(-1)
    if (!probe.indirect) this.#context.counters.probeSeconds.observe(Math.max(0, now - probe.startMs) / 1_000)
  }

  #fail(probe: Probe, now: number): void {
    this.#probe = null
    const { counters, health } = this.#context
    counters.probesFailed++
    // The probe failed. The members that were asked to probe indirectly should at least have sent a nack. If they did
    // not, or if there were none to ask, this node itself is probably at fault, so worsen its local health score
    // (Lifeguard, IV-A).
    const missed = probe.nacksExpected - Math.min(probe.nacks, probe.nacksExpected)
    health.add(probe.nacksExpected === 0 ? 1 : missed)
    this.#table.suspect(probe.target.id, probe.incarnation, this.#own.id, now)
  }

  #nextTarget(): Member | null {
    for (const id of this.#priorityTargets) {
      this.#priorityTargets.delete(id)
      const member = this.#table.get(id)
      if (member !== undefined && isAliveOrSuspect(member)) return member
    }
    if (this.#version !== this.#table.version) this.#admit()
    if (this.#position >= this.#round.length) this.#newRound()
    while (this.#position < this.#round.length) {
      const member = this.#round[this.#position++]!
      if (isAliveOrSuspect(member)) return member
    }
    this.#newRound()
    return this.#round[this.#position++] ?? null
  }

  /** Inserts new members at random positions in the remainder of the current probe round. */
  #admit(): void {
    this.#version = this.#table.version
    const left = this.#round.slice(this.#position).filter((member) => this.#table.get(member.id) === member)
    const known = new Set([...this.#round.slice(0, this.#position), ...left])
    for (const member of this.#table.all()) {
      if (known.has(member) || !isAliveOrSuspect(member)) continue
      left.splice(this.#context.random.below(left.length + 1), 0, member)
    }
    this.#round = [...this.#round.slice(0, this.#position), ...left]
  }

  #newRound(): void {
    this.#round = [...this.#table.all()].filter(isAliveOrSuspect)
    choose(this.#round, this.#round.length, this.#context.random)
    this.#position = 0
  }

  #tickRelays(now: number): void {
    for (const [seq, relay] of this.#relays) {
      if (!relay.nacked && now >= relay.nackAtMs) {
        relay.nacked = true
        this.#context.outbox.send(relay.to, { type: 'nack', seq: relay.seq })
      }
      if (now >= relay.endMs) this.#relays.delete(seq)
    }
  }

  /**
   * Returns the sequence number for the next SWIM ping. It is never 0, which is reserved for pings that need no ack.
   */
  #nextSeq(): number {
    this.#seq = (this.#seq % (2 ** 32 - 1)) + 1
    return this.#seq
  }
}

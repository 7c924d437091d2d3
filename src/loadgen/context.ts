/** The context and helpers that all scenarios share. */

import type { ConsumerOptions } from './consumer.ts'
import type { Link, LinkOptions } from './link.ts'
import type { Meter } from './meter.ts'
import { type Measured, type Progress, placeOf, type Spec, type Target } from './spec.ts'

export interface Context {
  spec: Spec
  target: Target
  meter: Meter
  /** A short id that makes this run's topics and client ids unique. */
  run: string
  /**
   * Overrides of the MQTT connection options, one element per broker node. The defaults come from `target` and `spec`.
   */
  linkOverrides?: readonly Partial<LinkOptions>[]
  /** Returns the local address from which a publisher or subscriber connects, or undefined for the default one. */
  sourceOf?: ((host: string, client: number) => string | undefined) | undefined
  /**
   * The sessions and retained messages that `cleanUp` must delete from the broker after the benchmark. Each one is
   * added here before it is created.
   */
  leftovers: { sessions: { clientId: string; node: number }[]; retained: (readonly string[])[] }
  /** Signals that the benchmark run has ended, so that a scenario stops publishing. */
  signal?: AbortSignal
  report(line: Progress): void
}

export type Scenario = (context: Context) => Promise<Measured>

/** The message counts for a scenario that sends no messages. */
export const noMessages: Pick<Measured, 'sent' | 'lost' | 'duplicated' | 'outOfOrder'> = {
  sent: 0,
  lost: 0,
  duplicated: 0,
  outOfOrder: 0,
}

const connectConcurrency = 64

type Role = 'publisher' | 'subscriber'

/**
 * Returns the connection options of one benchmark client. The broker node that it connects to depends on its role
 * (publisher or subscriber) and its index `i`.
 */
export function linkOptions(context: Context, name: string, role: Role = 'publisher', i = 0): LinkOptions {
  const options = optionsAt(context, nodeOf(context, role, i), name)
  const localAddress = context.sourceOf?.(options.host, i)
  return localAddress === undefined ? options : { localAddress, ...options }
}

/** Returns the options of subscriber `i`, with its window and its impairment. */
export function subscriberOptions(context: Context, i: number): ConsumerOptions {
  const { receiveMaximum, workMs, pause, omitAcks, impaired } = context.spec
  const isImpaired = workMs + pause + omitAcks > 0 && (impaired === 0 || i < impaired)
  const impairment = isImpaired ? { impairment: { workMs, pause, omitAcks } } : {}
  return { window: receiveMaximum, ...linkOptions(context, `s${i}`, 'subscriber', i), ...impairment }
}

/**
 * Returns the MQTT connection options for each broker node under test. Their `clientId` holds only the prefix that all
 * clients of this benchmark run share.
 */
export function nodeOptions(context: Context): LinkOptions[] {
  return [context.target, ...(context.target.others ?? [])].map((_, node) => optionsAt(context, node, ''))
}

/** Connects subscriber `i` with a persistent session, which is recorded for the cleanup. */
export function openPersistent(context: Context, subscriber: Link, i: number): Promise<void> {
  context.leftovers.sessions.push({ clientId: subscriber.options.clientId, node: nodeOf(context, 'subscriber', i) })
  return subscriber.open({ clean: false })
}

function nodeOf({ spec, target }: Context, role: Role, i: number): number {
  return placeOf(spec.placing, role, i, 1 + (target.others?.length ?? 0))
}

function optionsAt({ target, spec, run, linkOverrides }: Context, node: number, name: string): LinkOptions {
  const { host, port, tls = false } = node === 0 ? target : target.others![node - 1]!
  const user = spec.tenant === '' ? {} : { username: `${spec.tenant}/bench` }
  const clientId = `${spec.clientPrefix}${run}${name}`
  return { host, port, tls, version: spec.version, clientId, ...user, ...linkOverrides?.[node] }
}

/** Runs `task` for each item, at most 64 at a time. */
export async function forEachBounded<T>(
  items: readonly T[],
  task: (item: T, index: number) => Promise<void>,
  concurrency = connectConcurrency,
) {
  let next = 0
  const worker = async () => {
    while (next < items.length) {
      const i = next++
      await task(items[i]!, i)
    }
  }
  await Promise.all(Array.from({ length: Math.min(concurrency, items.length) }, worker))
}

export function openAll(links: readonly Link[]): Promise<void> {
  return forEachBounded(links, (link) => link.open())
}

export function closeAll(links: readonly Link[], last?: Uint8Array): Promise<void> {
  return forEachBounded(links, (link) => link.close(last))
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/**
 * A run stops waiting for a broker that has made no progress for this long, and counts what is missing as lost. It
 * outlasts a leader election or a slow disk sync, which only delay messages.
 */
export const SILENCE_MS_MAX = 10_000

/** A poll counts for at most this many ms, because after a stall of this process the sockets are still unread. */
const POLL_MS_MAX = 100

/** Waits until `done()`, or until `progress()` has not changed for `stallMs`. Returns whether it was done. */
export async function untilDone(
  done: () => boolean,
  progress: () => number,
  stallMs = SILENCE_MS_MAX,
): Promise<boolean> {
  let last = progress()
  let idleMs = 0
  while (!done()) {
    const beforeMs = performance.now()
    await sleep(2)
    const now = progress()
    idleMs = now === last ? idleMs + Math.min(performance.now() - beforeMs, POLL_MS_MAX) : 0
    if (idleMs > stallMs) return false
    last = now
  }
  return true
}

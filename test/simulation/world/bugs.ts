import { HybridClock } from '../../../src/base/time/hlc.ts'
import { ClusterClock } from '../../../src/cluster/time/cluster-clock.ts'
import { DistStoreClient } from '../../../src/dist/store-client.ts'
import type { PresenceChange } from '../../../src/inbox/index.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { RoutedClient } from '../../../src/kv/client/routed-client.ts'
import { ClientSessions } from '../../../src/kv/range/client-sessions.ts'
import type { Run } from '../../../src/kv/range/entry.ts'
import { AdaptiveLimit } from '../../../src/mqtt/admission/limit.ts'
import { ClientRegistryDriver } from '../../../src/mqtt/client-registry/driver.ts'
import { LocalClients } from '../../../src/mqtt/lifecycle/local-clients.ts'
import { Outbound } from '../../../src/mqtt/session/outbound.ts'
import { PacketIds } from '../../../src/mqtt/session/packet-ids.ts'
import { Presence } from '../../../src/presence/publisher.ts'
import { RetainStoreClient } from '../../../src/retain/store-client.ts'
import { MATCH_BUGS } from '../../modules/kv/store/match-bugs.ts'
import type { RunOptions } from './run.ts'

/** A bug to plant in the production code. `plant` installs it and returns a function that removes it. */
export interface Bug {
  plant(): () => void
  /** Matches the checker message of the guarantee that the bug violates. */
  breaks: RegExp
  /** The run options that expose the bug best. By default, a run without faults. */
  where?: RunOptions
  /** A seed that is known to catch the bug. */
  seed: number
}

type Client = RoutedClient<never, unknown, never, unknown>
type Done = (error: Error | null, response: unknown) => void
type Of<Type extends Command['type']> = Extract<Command, { type: Type }>

/** Replaces a method of a class. */
function replace<Class extends object>(prototype: Class, name: keyof Class & string, value: unknown): () => void {
  const before = Object.getOwnPropertyDescriptor(prototype, name)!
  const after = before.get === undefined ? { ...before, value } : { ...before, get: value as () => unknown }
  Object.defineProperty(prototype, name, after)
  return () => Object.defineProperty(prototype, name, before)
}

/** Intercepts `inbox` commands of one type before they leave their node. `send` proposes a command. */
export function onCommand<Type extends Command['type']>(
  type: Type,
  act: (command: Of<Type>, done: Done, send: (command: Command, done: Done) => void) => void,
): () => void {
  const { mutateWith } = RoutedClient.prototype
  return replace(
    RoutedClient.prototype,
    'mutateWith',
    function (this: Client, key: Uint8Array, command: Command, done: Done, ...rest: [never, never]) {
      const send = (other: Command, then: Done) => mutateWith.call(this as never, key, other as never, then, ...rest)
      if (command?.type === type) act(command as Of<Type>, done, send)
      else send(command, done)
    },
  )
}

/** Runs `act` with a planted bug that removes admission control: no arrival or departure waits. See `overload.ts`. */
export async function withoutAdmissionControl<Result>(act: () => Promise<Result>): Promise<Result> {
  const undo = replace(AdaptiveLimit.prototype, 'value', () => Number.POSITIVE_INFINITY)
  return await act().finally(undo)
}

const ignore = (): void => {}
// A short settle time is enough: without faults, every message that is not lost arrives immediately.
const BUSY: RunOptions = { nodes: 3, durationMs: 2_500, actMs: 100, meanMs: {}, settleMsMax: 5_000 }
const BROKEN: RunOptions = { ...BUSY, durationMs: 5_000, settleMsMax: 20_000 }
const CRASHES: RunOptions = { ...BROKEN, meanMs: { crash: 1_500, 'all power lost': 3_000, 'slow disk': 2_000 } }
const CUTS: RunOptions = { ...BROKEN, meanMs: { 'symmetric partition': 1_500, transfer: 700, crash: 4_000 } }

export const QUIET = BUSY

export const BUGS: Record<string, Bug> = {
  'each node stamps messages with its own wall clock': {
    plant: () => {
      const undos = [
        replace(ClusterClock.prototype, 'observe', ClusterClock.prototype.establish),
        replace(ClusterClock.prototype, 'observeEntry', ignore),
        replace(HybridClock.prototype, 'observe', ignore),
      ]
      return () => {
        for (const undo of undos) undo()
      }
    },
    breaks: /M5|cluster time differs/,
    seed: 3,
    where: { ...BUSY, meanMs: { 'clock jump': 1_000 } },
  },
  'the presence of a lost connection is confirmed without being published': {
    plant: () => {
      const { announce } = Presence.prototype
      return replace(Presence.prototype, 'announce', function (this: Presence, change: PresenceChange) {
        if (change.state.reason === 'connection-lost') change.confirm()
        else announce.call(this, change)
      })
    },
    breaks: /M12/,
    seed: 1,
    where: { ...BUSY, presence: true },
  },
  'a publish is acknowledged before it is committed': {
    plant: () =>
      onCommand('insert', (command, done, send) => {
        send(command, ignore)
        queueMicrotask(() => done(null, 'ok'))
      }),
    breaks: /M1|M6|M7/,
    seed: 3,
    where: CRASHES,
  },
  'PUBREC is sent before the publish number is committed': {
    plant: () => {
      let number = 0
      return onCommand('receive-digest', (_command, done) => {
        queueMicrotask(() => done(null, { type: 'number', number: ++number, repeated: false, floor: 0 }))
      })
    },
    breaks: /M2/,
    seed: 1,
  },
  'PUBREL is sent before the PUBREC is committed': {
    plant: () => onCommand('received', (_command, done) => queueMicrotask(() => done(null, 'done'))),
    breaks: /M2|M9/,
    seed: 13,
  },
  'a retried command is not deduplicated': {
    plant: () => {
      const { admit } = ClientSessions.prototype
      return replace(
        ClientSessions.prototype,
        'admit',
        function (this: ClientSessions, run: Run, ...rest: [number, never[]]) {
          const admission = admit.call(this, run, ...rest)
          return admission.error === null ? { ...admission, repeated: 0 } : admission
        },
      )
    },
    breaks: /M2|M9/,
    seed: 4,
    where: CUTS,
  },
  'a new connection does not close the older one': {
    plant: () => {
      const undo = [
        replace(LocalClients.prototype, 'claim', () => null),
        replace(ClientRegistryDriver.prototype, 'claim', () => Promise.resolve(true)),
      ]
      return () => {
        for (const each of undo) each()
      }
    },
    breaks: /M4/,
    seed: 2,
  },
  'DISCONNECT does not discard the will': {
    plant: () => onCommand('detach', (command, done, send) => send({ ...command, discardWill: false }, done)),
    breaks: /M6/,
    seed: 6,
  },
  'a session is detached while its connection is still open': {
    plant: () =>
      onCommand('attach', (command, done, send) =>
        send(command, (error, response) => {
          done(error, response)
          if (error !== null || command.will === null) return
          const { key, connection } = command
          const { incarnation } = response as { incarnation: number }
          const fence = { key, incarnation, connection, expirySeconds: null }
          send({ type: 'detach', ...fence, discardWill: false, sentUpTo: 0 }, ignore)
        }),
      ),
    breaks: /M6/,
    seed: 4,
  },
  'sent messages count as acknowledged when the session resumes': {
    plant: () => {
      const { query } = RoutedClient.prototype
      return replace(
        RoutedClient.prototype,
        'query',
        async function (this: Client, ...asked: Parameters<typeof query>) {
          const answer = (await query.apply(this as never, asked)) as Record<string, unknown> | null
          if (answer?.type !== 'feed') return answer
          return { ...answer, head: Math.max(answer.head as number, (answer.sentUpTo as number) + 1) }
        },
      )
    },
    breaks: /M1|M7|not settled/,
    seed: 1,
  },
  'a redelivery has no DUP flag': {
    plant: () => {
      const { deliverEntries } = Outbound.prototype
      return replace(
        Outbound.prototype,
        'deliverEntries',
        function (this: Outbound, ...[feed, entries]: Parameters<typeof deliverEntries>) {
          const plain = entries.map((entry) => ({ ...entry, dup: false }))
          deliverEntries.call(this, feed, plain)
        },
      )
    },
    breaks: /M9/,
    seed: 1,
  },
  'a packet id is allocated twice': {
    plant: () => {
      const { take } = PacketIds.prototype
      const last = new WeakMap<PacketIds, number>()
      return replace(PacketIds.prototype, 'take', function (this: PacketIds, state: number) {
        const before = last.get(this)
        const id = take.call(this, state)
        last.set(this, id)
        return before !== undefined && this.state(before) !== 0 ? before : id
      })
    },
    breaks: /M9/,
    seed: 2,
  },
  'a SUBACK is sent without its route': {
    plant: () => {
      const { change } = DistStoreClient.prototype
      let routes = 0
      return replace(
        DistStoreClient.prototype,
        'change',
        function (this: DistStoreClient, ...given: Parameters<typeof change>) {
          const lost = given[0].op === 'add' && ++routes % 3 === 0
          return lost ? Promise.resolve() : change.apply(this, given)
        },
      )
    },
    breaks: /M1|M6|M7/,
    seed: 3,
  },
  'a SUBACK is sent before the lease barrier': {
    plant: MATCH_BUGS['responses do not wait for lease holders']!,
    breaks: /M1/,
    seed: 7,
    // Partitions shorter than a match lease, while the clients subscribe.
    where: { ...BROKEN, durationMs: 1_000, patience: 0.15, meanMs: { 'partial partition': 200 } },
  },
  'a message is stored after later ones': {
    plant: () => {
      let inserts = 0
      const late: (() => void)[] = []
      return onCommand('insert', (command, done, send) => {
        if (++inserts % 5 > 0) return send(command, done)
        if (late.push(() => send(command, done)) > 8) late.shift()!()
      })
    },
    breaks: /M3/,
    seed: 1,
  },
  'a message that a member acknowledged returns to its group': {
    plant: () => onCommand('member-trim', (_command, done) => queueMicrotask(() => done(null, 'done'))),
    breaks: /M7/,
    seed: 5,
  },
  'a retained message is acknowledged but not stored': {
    plant: () => {
      const { set } = RetainStoreClient.prototype
      let messages = 0
      return replace(
        RetainStoreClient.prototype,
        'set',
        function (this: RetainStoreClient, ...given: Parameters<typeof set>) {
          return ++messages % 3 === 0 ? Promise.resolve('kept') : set.apply(this, given)
        },
      )
    },
    breaks: /M5/,
    seed: 1,
  },
  'matching ignores the tenant': {
    plant: () => {
      const { match } = DistStoreClient.prototype
      return replace(
        DistStoreClient.prototype,
        'match',
        function (this: DistStoreClient, _tenant: never, topic: string) {
          return match.call(this, 'a' as never, topic)
        },
      )
    },
    breaks: /M1|M8/,
    seed: 1,
  },
  'retained messages leak to another tenant': {
    plant: () => {
      const { match } = RetainStoreClient.prototype
      type Asked = Parameters<typeof match>
      return replace(
        RetainStoreClient.prototype,
        'match',
        function (this: RetainStoreClient, ...[, filter, request]: Asked) {
          return match.call(this, 'a' as never, filter, request)
        },
      )
    },
    breaks: /M8/,
    seed: 1,
  },
}

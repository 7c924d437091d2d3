import { expect, test } from 'vitest'
import type { ReplicaHandle } from '../../../../src/kv/store/replica/replica-handle.ts'
import { RunQueue } from '../../../../src/kv/store/run-queue.ts'
import { StoreHeartbeats } from '../../../../src/kv/store/store-heartbeats.ts'
import { PacketOutbox } from '../../../../src/kv/store/transport/outbox.ts'
import type { Packet, StoreHeartbeat, StoreHeartbeatResponse } from '../../../../src/kv/store/transport/packet.ts'
import { World } from '../../../simulation/simulator/world.ts'

/** A store `s<replica>` with one replica of the range "r", whose voters are 1 to 3 and whose leader is 1 in term 5. */
function storeOf(world: World, replica: number) {
  const sent: Packet[] = []
  const reads: ((result: { type: string }) => void)[] = []
  const group = {
    replica,
    term: 5,
    leads: replica === 1,
    established: true,
    leaderStore: 's1',
    config: { voters: [1, 2, 3], outgoing: [] as number[] },
    storeOf: (id: number) => `s${id}`,
    submit: (_: unknown, done: (result: { type: string }) => void) => reads.push(done),
  }
  const replicas = [{ id: 'r', group } as unknown as ReplicaHandle]
  const outbox = new PacketOutbox((_, packets) => void sent.push(...packets))
  const runQueue = new RunQueue(
    (run) => world.defer(run),
    () => outbox.flush(),
  )
  const { clock, random } = world
  const registry = { replicas: () => replicas }
  const heartbeats = new StoreHeartbeats({ clock, random, registry, outbox, runQueue })
  const results: boolean[] = []
  /** Requests a confirmation, and returns the heartbeat that it causes. */
  const confirm = async () => {
    heartbeats.confirm(replicas[0]!, (leads) => results.push(leads))
    await world.run(1)
    return sent.splice(0)[0] as StoreHeartbeat
  }
  const respond = (heartbeat: StoreHeartbeat) => {
    heartbeats.handleHeartbeat('s1', heartbeat)
    outbox.flush()
    return sent.pop() as StoreHeartbeatResponse
  }
  return { group, replicas, heartbeats, sent, reads, results, confirm, respond }
}

/** Returns a leader and a follower that have confirmed the leadership once. */
async function confirmedOnce() {
  const world = new World({ seed: 1 })
  const [leader, follower] = [storeOf(world, 1), storeOf(world, 2)]
  const first = follower.respond(await leader.confirm())
  leader.heartbeats.handleResponse('s2', first)
  expect(leader.results.splice(0)).toEqual([true])
  return { world, leader, follower, first }
}

type Stores = Awaited<ReturnType<typeof confirmedOnce>>

test('a response lists the ranges only after a change, and Raft is not asked', async () => {
  const { world, leader, follower, first } = await confirmedOnce()
  expect(first.ranges).toEqual([{ range: 'r', replica: 2, term: 5 }])
  const second = follower.respond(await leader.confirm())
  expect(second.ranges).toBeNull()
  leader.heartbeats.handleResponse('s2', second)
  await world.run(1_000)
  expect(leader).toMatchObject({ results: [true], reads: [] })
})

const NOT_CONFIRMING: Record<string, (stores: Stores, heartbeat: StoreHeartbeat) => StoreHeartbeatResponse> = {
  'an earlier heartbeat': ({ first }) => first,
  'a heartbeat of an earlier process of the leader': ({ follower }, heartbeat) =>
    follower.respond({ ...heartbeat, round: heartbeat.round + 2 ** 20 }),
  'a follower in a later term': ({ follower }, heartbeat) => {
    follower.group.term = 6
    follower.heartbeats.leadershipChanged()
    return follower.respond(heartbeat)
  },
  'a follower that has closed its replica': ({ follower }, heartbeat) => {
    follower.heartbeats.closed(follower.replicas.pop()!)
    return follower.respond(heartbeat)
  },
  'a follower that has restarted in a later term': ({ world }, heartbeat) => {
    const restarted = storeOf(world, 2)
    restarted.group.term = 6
    return restarted.respond(heartbeat)
  },
  'a replica that is no voter': ({ world }, heartbeat) => storeOf(world, 4).respond(heartbeat),
  'a revision that the leader lacks': ({ first }, { round }) => ({ ...first, round, revision: 1, ranges: null }),
}

test.each(Object.entries(NOT_CONFIRMING))(
  'a response for %s confirms nothing, and Raft decides',
  async (_, respond) => {
    const stores = await confirmedOnce()
    const { world, leader } = stores
    leader.heartbeats.handleResponse('s2', respond(stores, await leader.confirm()))
    await world.run(1_000)
    expect(leader.results).toEqual([])
    for (const done of leader.reads) done({ type: 'refused' })
    expect(leader.results).toEqual([false])
  },
)

test('many ranges are confirmed together only if each has a quorum', async () => {
  const { world, leader, follower } = await confirmedOnce()
  const other = { ...leader.replicas[0]!, id: 'other' }
  for (const ranges of [leader.replicas, [...leader.replicas, other]]) {
    leader.heartbeats.confirmAll(ranges, (leads) => leader.results.push(leads))
    await world.run(1)
    leader.heartbeats.handleResponse('s2', follower.respond(leader.sent.splice(0)[0] as StoreHeartbeat))
    await world.run(1_000)
  }
  expect(leader).toMatchObject({ results: [true, false], reads: [] })
})

test('only Raft confirms in a joint configuration, and for a new leader', async () => {
  const world = new World({ seed: 1 })
  const leaders = [storeOf(world, 1), storeOf(world, 1)] as const
  leaders[0].group.config.outgoing = [1, 2, 4]
  leaders[1].group.established = false
  for (const leader of leaders) {
    expect(await leader.confirm()).toBeUndefined()
    expect(leader.reads).toHaveLength(1)
  }
})

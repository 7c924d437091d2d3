import { afterAll, beforeAll, expect, test } from 'vitest'
import type { TenantId } from '../../src/base/ids.ts'
import { encodePacket } from '../../src/mqtt/codec/index.ts'
import type { TenantSettings } from '../../src/plugin/index.ts'
import { connectOf } from '../mqtt/session/values.ts'
import type { FakeSocket } from './fake-socket.ts'
import { BrokerWorld } from './world.ts'

const it = new BrokerWorld({ seed: 3, nodes: 3 })
const { world, machines } = it

beforeAll(async () => {
  it.start(machines[0]!)
  await it.untilReady()
  for (const machine of machines.slice(1)) it.start(machine)
  await world.runUntil(() => machines.every(({ node }) => node!.ready && node!.ranges.meta.state.cluster !== null))
  for (const { node } of machines) node!.quotas.start()
})

afterAll(() => {
  for (const { node } of machines) node!.quotas.stop()
})

/** Connects clients one by one, most of them to the first node. Returns the reason codes of their CONNACKs. */
async function storm(
  tenant: string,
  limits: Partial<TenantSettings>,
  {
    clients,
    everyMs,
    expirySeconds = 0,
    endMs = 3_000,
  }: { clients: number; everyMs: number; expirySeconds?: number; endMs?: number },
): Promise<{ codes: number[]; lines: FakeSocket[] }> {
  for (const { node } of machines) node!.settings.set(tenant as TenantId, limits)
  await world.run(2_000)
  const codes: number[] = []
  const lines: FakeSocket[] = []
  for (let i = 0; i < clients; i++) {
    const leaving = (bytes: Buffer) => () => void codes.push(bytes[3]!)
    const line = it.dial(machines[[0, 0, 1, 0, 0, 2][i % 6]!]!, { leaving, closed: () => {} })!
    const properties = { sessionExpiryInterval: expirySeconds }
    line.send(encodePacket(connectOf({ clientId: `c${i}`, username: `${tenant}/u`, properties }), 5))
    lines.push(line)
    await world.run(everyMs)
  }
  await world.run(endMs)
  expect(codes).toHaveLength(clients)
  return { codes, lines }
}

const accepted = (codes: readonly number[]) => codes.filter((code) => code === 0).length

test('the connection quota applies across all nodes', async () => {
  const { codes, lines } = await storm('crowd', { connectionsMax: 40 }, { clients: 80, everyMs: 20 })
  expect(accepted(codes)).toBeGreaterThanOrEqual(40)
  expect(accepted(codes)).toBeLessThanOrEqual(44)
  expect(new Set(codes)).toEqual(new Set([0, 0x97]))
  for (const line of lines) line.cut()
})

test('the session quota applies across all range leaders, to online and offline sessions', async () => {
  const limits = { persistentSessionsMax: 40 }
  const { codes, lines } = await storm('stored', limits, { clients: 80, everyMs: 20, expirySeconds: 600 })
  expect(accepted(codes)).toBeGreaterThanOrEqual(36)
  expect(accepted(codes)).toBeLessThanOrEqual(44)
  expect(new Set(codes)).toEqual(new Set([0, 0x97]))
  for (const line of lines) line.cut()
})

test('the CONNECT rate quota applies across all nodes', async () => {
  const { codes } = await storm('storm', { connectsPerSecondMax: 40 }, { clients: 500, everyMs: 4, endMs: 9_000 })
  expect(accepted(codes)).toBeGreaterThanOrEqual(9 * 36)
  // Allow for eight seconds of quota that may be queued at the end, and a burst of a quarter second at the start.
  expect(accepted(codes)).toBeLessThanOrEqual(10.25 * 44)
  expect(new Set(codes)).toEqual(new Set([0, 0x9f]))
})

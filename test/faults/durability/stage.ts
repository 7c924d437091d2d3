import type { Until } from './fleet.ts'
import type { ClientEnvironment } from './peer.ts'
import { TestClient } from './test-client.ts'

/** A node that can be killed, either as a real process or in a simulation, together with the clock of its clients. */
export interface Stage {
  readonly surroundings: ClientEnvironment
  readonly until: Until
  crash(): Promise<void>
  /** Resolves when clients can connect. A simulated node may not be ready yet. */
  start(): Promise<void>
  /** Sleeps. Only for tests that are about the passage of time. */
  pause(ms: number): Promise<void>
}

/** Connects. Returns null if the connection is refused or breaks before its CONNACK. */
export async function tryConnect(
  { surroundings, until }: Stage,
  ...request: Parameters<TestClient['connect']>
): Promise<{ talker: TestClient; sessionPresent: boolean } | null> {
  const talker = new TestClient(surroundings.dial, until)
  try {
    const { reasonCode, sessionPresent } = await talker.connect(...request)
    if (reasonCode === 0) return { talker, sessionPresent }
  } catch {
    // The broker crashed or closed the connection.
  }
  talker.drop()
  return null
}

/** Retries until the client is connected. */
export async function mustConnect(
  stage: Stage,
  ...request: Parameters<TestClient['connect']>
): Promise<{ talker: TestClient; sessionPresent: boolean }> {
  for (let tries = 0; tries < 100; tries++) {
    const connected = await tryConnect(stage, ...request)
    if (connected !== null) return connected
    await stage.pause(50)
  }
  throw new Error(`"${request[0]}" cannot connect`)
}

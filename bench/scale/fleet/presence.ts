/** Compares the presence states that a cluster stores with what a fleet's devices really do. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../src/api-client/client.ts'
import { deviceName, type FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import type { LocalCluster, LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { until } from '../../harness/until.ts'

export const PRESENCE_ON = 'tenants.default.presence=true'
const POLL_MS = 1000

type Page = Result<'GET /tenants/{tenant}/presence'>

export interface PresenceCheck {
  /** The devices whose state was missing or wrong at the end of the check. */
  wrong: number
  seconds: number
}

/** Waits until every node records presence. In a new cluster, the feature gate opens shortly after the start. */
export async function untilPresenceIsOn(cluster: LocalCluster): Promise<void> {
  await until('presence is on', async () => {
    const pages = await Promise.all(cluster.running.map((node) => readPage(node, '')))
    return !pages.includes(null)
  })
}

/** Waits until the state of every device is `online`, for at most `secondsMax`. */
export async function checkPresence(
  cluster: LocalCluster,
  { devices, clientIdPrefix }: FleetSpec,
  online: boolean,
  secondsMax: number,
): Promise<PresenceCheck> {
  const beganMs = performance.now()
  for (;;) {
    const wrong = new Set(Array.from({ length: devices }, (_, device) => clientIdPrefix + deviceName(device)))
    for (let after: string | null = ''; after !== null;) {
      const page: Page | null = await readPage(cluster.running[0]!, after)
      for (const state of page?.clients ?? []) if (state.online === online) wrong.delete(state.clientId)
      after = page?.next ?? null
    }
    const seconds = (performance.now() - beganMs) / 1000
    if (wrong.size === 0 || seconds > secondsMax) return { wrong: wrong.size, seconds }
    await delay(POLL_MS)
  }
}

/** Returns null if the node cannot list the states now. */
async function readPage({ target }: LocalClusterNode, after: string): Promise<Page | null> {
  const path = `/api/v1/tenants/default/presence?limit=1000&after=${after}`
  const response = await fetch(`http://${target.host}:${target.apiPort}${path}`)
  const body = await response.json()
  return response.ok ? (body as Page) : null
}

import { setTimeout as sleep } from 'node:timers/promises'
import type { Installation } from '../../../compat/installation.ts'
import { Fleet } from '../../../support/fleet.ts'
import { until } from '../../../support/wait.ts'
import { readCrossings, thresholdEnvironment } from '../thresholds.ts'
import { type ClusterTarget, NO_NOTICE, Operator } from './operator.ts'
import type { Shape } from './target.ts'
import { Dialer } from './tcp.ts'
import type { Venue } from './venue.ts'

/** Two of the intervals at which a main process polls its workers. */
const REPORT_LAG_MS = 500

/** A cluster that a release has founded, and whose gates are held. */
export interface Upgrade {
  release: Installation
  /** The indexes of the nodes that are then restarted with the current build. */
  upgraded: readonly number[]
}

/** Starts a cluster of real nodes on loopback, and resolves when its ranges are replicated and its gates are open or held. */
export async function processTarget(shape: Shape, upgrade?: Upgrade): Promise<ClusterTarget> {
  // The fleet's default engine would lose the node's data in a restart.
  const fleet = new Fleet({ engine: 'auto', workers: Math.max(1, shape.workers), keepsPorts: true })
  const { nodes, directory } = fleet
  const untilReady = async () => {
    await fleet.waitUntilFormed()
    await fleet.ready()
  }
  const restart = async (node: number) => {
    await nodes[node]!.stop()
    await nodes[node]!.start()
    await untilReady()
  }
  try {
    const env = thresholdEnvironment(shape.thresholds, directory)
    const set = shape.nodes === 1 ? [] : [NO_NOTICE]
    const first = upgrade
      ? {
          program: upgrade.release.program,
          env: thresholdEnvironment(shape.thresholds, directory, true),
        }
      : { env, set }
    if (shape.nodes === 1) fleet.add([], first)
    else await fleet.addPeers(shape.nodes, () => first)
    await fleet.startAll()
    await untilReady()
    await fleet.replicated(shape.nodes)
    await fleet.gatesOpen()
    if (upgrade) await nodes[0]!.call('PUT', '/gates/hold')
    for (const node of upgrade?.upgraded ?? []) {
      const { options } = nodes[node]!
      Object.assign(options, { program: undefined, env, set: [...options.set!, ...set] })
      await restart(node)
    }
  } catch (error) {
    await fleet.end()
    throw error
  }

  const dialer = new Dialer()
  const operator = new Operator({
    names: nodes.map(({ name }) => name),
    reportLagMs: shape.workers > 0 ? REPORT_LAG_MS : 0,
    call: (node, { method, path, params, body }) => {
      const filled = path.replaceAll(/:(\w+)/g, (_, name: string) => params[name]!)
      if (!path.endsWith('/rules')) return nodes[node]!.call(method, filled, body)
      // A node has 1 s to confirm new rules. On a busy machine, one that has just started may need longer.
      return until('all nodes have confirmed the rules', async () => {
        const saved = await nodes[node]!.call<{ unreachable: string[] }>(method, filled, body)
        return saved.unreachable.length === 0 && saved
      })
    },
    restart,
    until,
    sleep,
  })
  return {
    nowMs: () => performance.now(),
    sleep: (ms) => sleep(ms),
    run: async (work) => {
      try {
        return await work()
      } finally {
        // A node's exit explains any other failure, so it takes precedence.
        for (const node of nodes) await node.assertAlive()
      }
    },
    createTenant: async (setup) => ({
      ...(await operator.createTenant(setup)),
      dial: (place, events) => {
        const { name, host, mqttPort } = nodes[place % nodes.length]!
        return dialer.dial({ host, port: mqttPort }, events, shape.workers > 0 ? null : name).catch(nullIfRefused)
      },
    }),
    drain: (place) => operator.drain(place),
    restart: (place) => operator.restart(place),
    rebalance: (choice) => operator.rebalance(choice),
    ranges: (service) => operator.ranges(service),
    crossings: async () => readCrossings(directory),
    close: async () => {
      dialer.close()
      await fleet.end()
    },
  }
}

/** A listener that closes resets the connections that it has not accepted yet. */
function nullIfRefused(error: NodeJS.ErrnoException): null {
  if (error.code === 'ECONNREFUSED' || error.code === 'ECONNRESET') return null
  throw error
}

export const processVenue = (waitMsMax: number): Venue => ({
  open: (shape) => processTarget(shape),
  conditions: ({ nodes }) => ({ nodes, timing: null, isAnyBroker: false, waitMsMax }),
})

import { existsSync } from 'node:fs'
import { addressOf, isWildcard } from '../cluster/underlay/shell/addresses.ts'
import { CONFIG_FILE_VARIABLE } from '../config/index.ts'
import { apiRequestTo, getReadiness } from './api-client.ts'
import { CommandError, EXIT } from './exit.ts'
import { loadFlags } from './load-config.ts'
import { printFailure } from './report-error.ts'
import { type NodeFlags, readToken, type Target, targetOf } from './target.ts'

export type Announce = 'always' | 'if-stopped'

export interface FoundTarget extends Target {
  /** The URL of the default MQTT listener. Set only if the CLI found the node by probing the default API port. */
  defaultMqttUrl?: string
}

/**
 * Finds the node that `status`, `doctor`, `bench`, `pub` and `sub` connect to. It first tries {@link targetOf}. If the
 * user selected no node and none runs on `./data`, it probes the API port on localhost, so that these commands work from
 * any directory.
 * @param announce when to name a probed node on standard error. If `./data` exists, the user probably meant its node.
 */
export async function findTarget(flags: NodeFlags, announce: Announce = 'if-stopped'): Promise<FoundTarget> {
  try {
    return targetOf(flags)
  } catch (error) {
    if (!(error instanceof CommandError) || error.exitCode !== EXIT.notRunning) throw error
    if (flags.config !== undefined || process.env[CONFIG_FILE_VARIABLE] !== undefined) throw error
    const { config, origins } = loadFlags(flags, ['api.port', 'mqtt.listeners.tcp.port'])
    if (origins.get('node.data') !== 'default' || config.api.port === 0) throw error

    const { port } = config.api
    const api = await nodeListeningAt({ host: '127.0.0.1', port })
    if (api === null) {
      const advice = 'start one with `flockmq start`, or select one with --data, -c or --api'
      throw new CommandError(EXIT.notRunning, `No node is running on ./data or at http://127.0.0.1:${port}: ${advice}`)
    }
    // Send no API token to this node unless `--token-file` names one. The node was found by probing the default port,
    // where any local user could be listening for the token.
    const token = flags.tokenFile === undefined ? null : readToken(flags.tokenFile)
    const target = { api, pid: null, cert: null, token }
    if (announce === 'always' || existsSync(config.node.data))
      printFailure(`No node is running on ./data: using ${await describeCluster(target)}`)
    return { ...target, defaultMqttUrl: `mqtt://127.0.0.1:${config.mqtt.listeners.tcp!.port}` }
  }
}

/** The cluster's name and id are left out if the node requires a token for them. */
async function describeCluster(target: Target): Promise<string> {
  const status = await apiRequestTo(target, 'GET /status', { to: 'identify the cluster' }).catch(() => null)
  const cluster = status?.cluster
  return `the cluster${cluster ? ` "${cluster.name}" (${cluster.id ?? 'no id yet'})` : ''} at ${target.api}`
}

/** Returns the API URL of a node that listens on this address of this machine, or null if there is none. */
export async function nodeListeningAt({ host, port }: { host: string; port: number }): Promise<string | null> {
  if (port === 0) return null
  const address = addressOf(isWildcard(host) ? '127.0.0.1' : host, port)
  for (const api of [`http://${address}`, `https://${address}`]) {
    if (await getReadiness({ api, cert: null }, true).catch(() => null)) return api
  }
  return null
}

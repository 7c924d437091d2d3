import { CONFIG_FILE_VARIABLE } from '../config/index.ts'
import { getJson } from './api-client.ts'
import { CommandError, EXIT } from './exit.ts'
import { loadFlags } from './load-config.ts'
import { type NodeFlags, readToken, type Target, targetOf } from './target.ts'

export interface FoundTarget extends Target {
  /** The URL of the default MQTT listener. Set only if the CLI found the node by probing the default API port. */
  defaultMqttUrl?: string
}

/**
 * Finds the node that the commands `status`, `pub` and `sub` connect to. It first tries {@link targetOf}. If the user
 * selected no node and none runs on `./data`, it probes the API port on localhost, so that these commands work from any
 * directory.
 */
export async function findTarget(flags: NodeFlags): Promise<FoundTarget> {
  try {
    return targetOf(flags)
  } catch (error) {
    if (!(error instanceof CommandError) || error.exitCode !== EXIT.notRunning) throw error
    if (flags.config !== undefined || process.env[CONFIG_FILE_VARIABLE] !== undefined) throw error
    const { config, origins } = loadFlags(flags, ['api.port', 'mqtt.listeners.tcp.port'])
    if (origins.get('node.data') !== 'default' || config.api.port === 0) throw error

    const target: Target = { api: `http://127.0.0.1:${config.api.port}`, pid: null, token: null, cert: null }
    if (!(await isNode(target))) {
      const advice = 'start one with `flockmq start`, or select one with --data, -c or --api'
      throw new CommandError(EXIT.notRunning, `No node is running on ./data or at ${target.api}: ${advice}`)
    }
    // Send no API token to this node unless `--token-file` names one. The node was found by probing the default port,
    // where any local user could be listening for the token.
    const token = flags.tokenFile === undefined ? null : readToken(flags.tokenFile)
    return { ...target, token, defaultMqttUrl: `mqtt://127.0.0.1:${config.mqtt.listeners.tcp!.port}` }
  }
}

/** Whether the target responds to /readyz as a FlockMQ node does. That route needs no token. */
async function isNode(target: Target): Promise<boolean> {
  const health = (await getJson(target, '/readyz').catch(() => null)) as { ready?: unknown; reasons?: unknown } | null
  return typeof health?.ready === 'boolean' && Array.isArray(health.reasons)
}

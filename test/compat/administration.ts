/** The users, roles, tokens, bans and connector in the fixtures of the releases that store them. */

import type { RunOptions } from '../modules/cli/run-cli.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { Client } from './client.ts'

export type Command = (args: readonly string[], options?: RunOptions) => Promise<string>

export const PASSWORD = 'sample-password'
export const BACKLOG = ['alarm-1', 'alarm-2', 'alarm-3']
/** The connector is paused before it has a message, so it never connects to this URL. */
export const CONNECTOR = {
  type: 'http',
  url: 'http://127.0.0.1:1/ingest',
  headers: ['Authorization: Bearer sample'],
  out: [{ filter: 'alarms/#' }],
}

/** Returns the secret of the API token `reader`. */
export async function writeAdministration(node: NodeProcess, flockmq: Command): Promise<string> {
  await flockmq(['roles', 'set', 'sensor', 'allow publish sensors/%u/#'])
  await flockmq(['users', 'add', 'alice', '--role', 'sensor', '--stdin'], { input: PASSWORD })
  await flockmq(['users', 'add', 'disabled', '--stdin'], { input: PASSWORD })
  await flockmq(['users', 'disable', 'disabled'])
  await flockmq(['bans', 'add', 'client', 'banned', '--reason', 'floods the broker'])
  await flockmq(['bans', 'add', 'client', 'banned-in-2020', '--for', '1h'])
  await flockmq(['bans', 'add', 'address', '203.0.113.0/24', '--all-tenants'])

  await flockmq(['connectors', 'create', 'hook'], { input: JSON.stringify(CONNECTOR) })
  await flockmq(['connectors', 'pause', 'hook'])
  const publisher = await Client.connect(node.mqttPort, 'alarm-publisher', { clean: true })
  for (const payload of BACKLOG) await publisher.publish('alarms/door', payload)
  await publisher.disconnect()
  return (await flockmq(['tokens', 'create', 'reader', '--role', 'read', '--tenant', 'acme'])).trim()
}

import { connectAsync, type MqttClient } from 'mqtt'
import { onTestFinished } from 'vitest'

export const EXAMPLE = `rules:
  - name: legacy                      # changes the message itself
    filter: old/+/+/data
    set: { topic: "site/{topic[2]}/{topic[1]}/state" }
  - name: stamp
    filter: site/#
    set: { userProperties: { sender: "{clientId}" }, expirySeconds: 3600 }
  - name: valid                       # refuses it, or sets it aside
    filter: site/+/+/state
    require: "has(payload.temp) && payload.temp > -60"
    otherwise: { topic: "invalid/{topic}" }
  - name: hot                         # publishes more, and the original goes on
    filter: site/+/+/state
    when: payload.temp > 30
    publish: { topic: "alerts/{topic[2]}", payload: "{'celsius': payload.temp, 'at': time}" }
  - name: changes
    filter: site/+/+/state
    changed: payload.temp
    orEvery: 60s
    publish: { topic: "changes/{topic}" }
`
export const EXAMPLE_NAMES = ['legacy', 'stamp', 'valid', 'hot', 'changes']

export const dropRule = (name: string, filter = `${name}/#`) => ({ name, filter, drop: true })

/** Returns a function that calls a node's API. */
export function apiOf(address: string, token?: string) {
  return async (method: string, path: string, body?: unknown) => {
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
    const sent = body === undefined ? null : JSON.stringify(body)
    const response = await fetch(`${address}/api/v1${path}`, { method, headers, body: sent })
    return { status: response.status, body: JSON.parse(await response.text()) }
  }
}

export async function connect(port: number): Promise<MqttClient> {
  const client = await connectAsync(`mqtt://127.0.0.1:${port}`, { protocolVersion: 5, reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync(true))
  return client
}

export function namesOf({ rules }: { rules: { rule: { name: string } }[] }): string[] {
  return rules.map(({ rule }) => rule.name)
}

import type { MqttClient } from 'mqtt'

/**
 * Resolves at the CONNACK, and rejects if the client is refused or disconnected. Unlike `connectAsync`, it lets the
 * caller add listeners first. That matters because queued messages can arrive in the same read as the CONNACK, before
 * any promise callback runs.
 */
export async function accepted(client: MqttClient): Promise<void> {
  try {
    await new Promise((resolve, reject) => {
      client.once('connect', resolve).on('error', reject)
      client.once('close', () => reject(new Error('The connection ended before its CONNACK')))
    })
  } catch (error) {
    client.end(true)
    throw error
  }
}

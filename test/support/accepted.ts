import type { MqttClient } from 'mqtt'

/**
 * Resolves at the CONNACK; rejects where the client is refused or cut off. Unlike with `connectAsync`, the caller can listen before:
 * what waits for a session may come in one read with the CONNACK, and is then emitted before any promise is heard.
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

import type { MqttClient } from 'mqtt'

/** Rejects if the connection closes first. mqtt.js would keep a publish pending for a reconnect, so a retry would hang. */
export function unlessClosed<Result>(client: MqttClient, request: Promise<Result>): Promise<Result> {
  const closed = new Promise<never>((_resolve, reject) =>
    client.once('close', () => reject(new Error('Connection closed'))),
  )
  return Promise.race([request, closed])
}

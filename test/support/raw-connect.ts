import { RawClient } from '../clients/conformance/client.ts'
import * as wire from '../clients/conformance/wire.ts'

/** Opens a raw client, by default with MQTT 5, and expects the broker to accept it. */
export async function rawConnect(port: number, fields: Partial<wire.ConnectFields>): Promise<RawClient> {
  const { version = 5 } = fields
  const client = await RawClient.open(port, version)
  client.send(wire.connect({ ...fields, version }))
  client.connack = await client.expect('connack', { reasonCode: 0 })
  return client
}

/** The control packet types and their numbers on the wire (MQTT 5.0 table 2-1). */
export const PACKET = {
  CONNECT: 1,
  CONNACK: 2,
  PUBLISH: 3,
  PUBACK: 4,
  PUBREC: 5,
  PUBREL: 6,
  PUBCOMP: 7,
  SUBSCRIBE: 8,
  SUBACK: 9,
  UNSUBSCRIBE: 10,
  UNSUBACK: 11,
  PINGREQ: 12,
  PINGRESP: 13,
  DISCONNECT: 14,
  AUTH: 15,
} as const

/** Returns a packet type's name, such as `PUBLISH`, for use in error messages. */
export function packetName(type: number): string {
  return Object.keys(PACKET)[type - 1] ?? 'reserved'
}

/** The protocol levels: 3 is MQTT 3.1 ("MQIsdp"), 4 is 3.1.1, 5 is 5.0. */
export type ProtocolVersion = 3 | 4 | 5

/** A Mosquitto bridge identifies itself by setting this bit in the protocol level byte of its MQTT 3.x CONNECT. */
export const BRIDGE_BIT = 0x80

/** Which side sent the packet: some are legal in one direction only. */
export type Direction = 'from-client' | 'from-server'

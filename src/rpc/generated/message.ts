// Generated from proto/flockmq/types/v1/message.proto by `npm run proto`. Do not edit.

/** An MQTT application message. */
export interface Message {
  /** The topic name, without wildcards. */
  topic: string
  payload: Uint8Array
  /** Quality of service: 0, 1 or 2. */
  qos: number
  /** The RETAIN flag. */
  retain: boolean
  /** The Message Expiry Interval. In a response it is the remaining lifetime. Absent if the message never expires. */
  expirySeconds: number | null
  /** The Payload Format Indicator: 1 declares that the payload is UTF-8, and 0 that it is unspecified. */
  payloadFormatIndicator: number | null
  /** The Content Type, such as application/json. */
  contentType: string | null
  /** The Response Topic, for request/response messaging. */
  responseTopic: string | null
  correlationData: Uint8Array | null
  /** The User Properties, in order. A name may occur more than once. */
  userProperties: readonly UserProperty[]
  /** The client id of the publisher, or empty if there is none. */
  clientId: string
}

/** An MQTT 5 User Property. */
export interface UserProperty {
  name: string
  value: string
}

/** A message that the broker has stored. */
export interface StoredMessage {
  message: Message
  /** The size of the payload, even if the response omits the payload. */
  payloadBytes: number
  /** When the broker accepted the message, as Unix time in ms. */
  acceptedAtMs: number
}

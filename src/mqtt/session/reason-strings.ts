import { hasControlCharacters, isReasonAllowed, PACKET, REASON } from '../codec/index.ts'

/** Maximum length of a reason string: enough for a sentence, and far below the protocol limit. */
const REASON_CHARACTERS_MAX = 1024
/** Maximum size of a string or binary field (MQTT 5.0 1.5.4, 1.5.6). */
const FIELD_BYTES_MAX = 65_535

/**
 * Makes a reason string, which may come from a plugin, safe to send: truncates it without splitting a surrogate pair
 * and replaces the characters that clients reject (MQTT 5.0 1.5.4), which a quoted topic or client id may have.
 */
export function boundedReason(text: string): string {
  const bounded = text.length > REASON_CHARACTERS_MAX ? text.slice(0, lastWhole(text, REASON_CHARACTERS_MAX)) : text
  return bounded.replace(/[\p{Cc}\p{Noncharacter_Code_Point}]/gu, '\ufffd')
}

/**
 * True if a string from a plugin can be sent as an MQTT string: it is short enough and has no character that clients
 * reject. Callers omit an identifier that fails this check, because truncating it would change its meaning.
 */
export function isSendable(text: string): boolean {
  return Buffer.byteLength(text) <= FIELD_BYTES_MAX && !hasControlCharacters(text)
}

/** True if MQTT 5 authentication data is within the size limit of a binary field, 65,535 bytes. */
export function isSendableData(data: Uint8Array | null): boolean {
  return data === null || data.length <= FIELD_BYTES_MAX
}

function lastWhole(text: string, end: number): number {
  const last = text.charCodeAt(end - 1)
  return last >= 0xd800 && last <= 0xdbff ? end - 1 : end
}

/** Maps a reason code to the closest one that CONNACK allows (MQTT 5.0 3.2.2.2). */
export function connackReason(code: number): number {
  if (isReasonAllowed(PACKET.CONNACK, code, true)) return code
  if (code === REASON.SERVER_SHUTTING_DOWN || code === REASON.SESSION_TAKEN_OVER) return REASON.SERVER_UNAVAILABLE
  return REASON.UNSPECIFIED_ERROR
}

/** Maps a reason code to the closest one that DISCONNECT allows (MQTT 5.0 3.14.2.1). */
export function disconnectReason(code: number): number {
  if (isReasonAllowed(PACKET.DISCONNECT, code, true)) return code
  switch (code) {
    case REASON.BAD_USER_NAME_OR_PASSWORD:
    case REASON.BAD_AUTHENTICATION_METHOD:
    case REASON.BANNED:
      return REASON.NOT_AUTHORIZED
    case REASON.SERVER_UNAVAILABLE:
      return REASON.SERVER_BUSY
    default:
      return REASON.UNSPECIFIED_ERROR
  }
}

/** Maps a reason code to one that PUBACK and PUBREC allow (MQTT 5.0 3.4.2.1, 3.5.2.1). */
export function publishReason(code: number): number {
  return isReasonAllowed(PACKET.PUBACK, code, true) ? code : REASON.IMPLEMENTATION_SPECIFIC_ERROR
}

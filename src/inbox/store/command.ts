/** What the commands of all subjects share. */

import { TEXT, VARINT } from '../../base/bytes/fields.ts'
import type { CommandExtension } from './extensions.ts'

export interface Keyed {
  /** The key prefix of a session or queue (see `schema.ts`). It decides which range runs the command. */
  key: Uint8Array
  /** Further fields, as a protobuf message. Absent in logs before 0.6.0. */
  extension?: CommandExtension
}

export interface InboxRef {
  key: Uint8Array
  incarnation: number
}

/**
 * Identifies the session and the connection that a command comes from. The command fails with `conflict` if either has
 * been replaced since. `incarnation` tells apart successive sessions of one client id. `connection` is {@link
 * NO_CONNECTION} for an offline session.
 */
export interface Fenced extends InboxRef {
  connection: string
}

export const FENCED = { incarnation: VARINT, connection: TEXT }

/** A response of a divided queue's partition names its children. */
export interface HasChildren {
  children?: number[]
}

export type Status =
  /** The command succeeded. One that deletes returns this only if there was something to delete. */
  | 'done'
  /** The session or other record that the command refers to does not exist, so nothing changed. */
  | 'none'
  /** The session has ended, or another connection owns it. */
  | 'conflict'

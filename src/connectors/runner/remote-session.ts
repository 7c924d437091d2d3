import type { Connector, ConnectorControl } from '../contract.ts'
import type { StatusRecorder } from './status.ts'

/** Detects that the remote system has lost the session in which it queued a connector's inbound messages. */
export class RemoteSession {
  readonly #connector: Connector
  readonly #status: StatusRecorder
  readonly #store: ConnectorControl['setRemoteSession'] | undefined
  #clientId: string | null

  constructor(connector: Connector, status: StatusRecorder, store: ConnectorControl['setRemoteSession'] | undefined) {
    this.#connector = connector
    this.#status = status
    this.#store = store
    this.#clientId = connector.remoteSession ?? null
  }

  opened(clientId: string | null, isResumed: boolean): void {
    if (clientId !== null && clientId === this.#clientId && !isResumed) {
      this.#status.current.sessionsLost++
      this.#status.warn(
        'Remote session lost',
        `The remote broker no longer has the session of client "${clientId}": inbound messages that were published while the bridge was disconnected are lost. Check the broker's persistence and session expiry`,
      )
    }
    this.#clientId = clientId
    // A failure is ignored: this runner remembers the session anyway, and tries again at the next connect.
    this.#store?.(this.#connector, clientId).catch(() => {})
  }
}

import { Isolation, type WorkerConnection } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { ClientCloser } from '../connection/client-info.ts'
import type { Effect } from '../session/effects.ts'

/** A connection as a member of declared groups. */
export class GroupWorker implements WorkerConnection {
  readonly isolation = new Isolation()
  isLost = false
  readonly #client: ClientCloser

  constructor(client: ClientCloser) {
    this.#client = client
  }

  /** Must be called before the connection's feeds close. */
  closing({ initiator, reasonCode }: Extract<Effect, { type: 'close' }>): void {
    this.isLost = initiator === 'network' || (initiator === 'broker' && reasonCode === REASON.KEEP_ALIVE_TIMEOUT)
  }

  disconnect(): void {
    const reason = "A message was not acknowledged within its group's timeout: reconnect to continue"
    void this.#client.disconnect(REASON.SERVER_BUSY, reason)
  }
}

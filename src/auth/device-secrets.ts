import { BrokerError } from '../base/errors.ts'

/** What a device needs to log in, and the hash that is stored for it. */
export interface DeviceSecret {
  /** The MQTT user name, which includes the tenant. */
  username: string
  password: string
  clientId: string | null
  passwordHash: string
}

/** An import failed after it had begun to store generated secrets. */
export class InterruptedImport extends BrokerError {
  /** A private field is not serialized if the error is logged. */
  readonly #secrets: DeviceSecret[]

  constructor({ code, message }: BrokerError, secrets: DeviceSecret[]) {
    super(code, `The import stopped, and may have stored the ${secrets.length} secrets in this response: ${message}`)
    this.#secrets = secrets
  }

  get secrets(): DeviceSecret[] {
    return this.#secrets
  }
}

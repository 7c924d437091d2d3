import type { MqttServiceClient } from '../../mqtt/index.ts'
import type { DiagnosticsClient } from '../diagnostics-service/client.ts'
import { mergeTenants, type TenantList } from './views.ts'

/** Lists the tenants that have a connected client, stored data or their own settings. */
export class TenantLister {
  readonly #mqtt: MqttServiceClient
  readonly #diagnostics: DiagnosticsClient

  constructor(mqtt: MqttServiceClient, diagnostics: DiagnosticsClient) {
    this.#mqtt = mqtt
    this.#diagnostics = diagnostics
  }

  async list(page: { after: string; limit: number }): Promise<TenantList> {
    const [open, stored] = await Promise.all([
      this.#mqtt.tenants(page),
      this.#diagnostics.all((stub) => stub.listStoredTenants(page)),
    ])
    const pages = [...open.answers, ...stored.answers].map(({ answer }) => answer)
    const silent = new Map([...open.silent, ...stored.silent].map((each) => [each.node, each]))
    return { ...mergeTenants(pages, page.limit), silent: [...silent.values()] }
  }
}

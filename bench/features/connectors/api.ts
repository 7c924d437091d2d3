/** Creates and reads connectors of the default tenant through the HTTP API. */
import { type Api, request } from '../../harness/api.ts'
import { until } from '../../harness/until.ts'

const PATH = '/api/v1/tenants/default/connectors'

/** The fields of the API's response that the benchmarks and the chaos run use. */
export interface ConnectorStatus {
  state: string
  sent: number
  backlog: { messages: number } | null
  lastError: { message: string } | null
  partitions: { node: string | null }[]
}

/** Creates a connector. Retries while the cluster is unavailable, as it is until the feature gate has opened. */
export async function createConnector(api: Api, name: string, definition: object): Promise<void> {
  await until(`the cluster accepts the connector ${name}`, async () => {
    const response = await request(api, PATH, { name, definition })
    const text = await response.text()
    if (response.ok || response.status === 503) return response.ok
    throw new Error(`Cannot create the connector ${name}: ${response.status} ${text}`)
  })
}

export async function showConnector(api: Api, name: string): Promise<ConnectorStatus> {
  const response = await request(api, `${PATH}/${name}`)
  if (!response.ok) throw new Error(`Cannot read the connector ${name}: ${response.status} ${await response.text()}`)
  return (await response.json()) as ConnectorStatus
}

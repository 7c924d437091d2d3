import type { Api } from '../../harness/api.ts'
import { until } from '../../harness/until.ts'

/** Replaces the default tenant's rules. Retries while the cluster is unavailable, as it is until the gate has opened. */
export async function saveRules(
  { url, token, fetch = globalThis.fetch }: Api,
  rules: readonly object[],
): Promise<void> {
  const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
  await until('the cluster accepts rules', async () => {
    const body = JSON.stringify({ rules })
    const response = await fetch(`${url}/api/v1/tenants/default/rules`, { method: 'PUT', headers, body })
    const text = await response.text()
    if (response.ok || response.status === 503) return response.ok
    throw new Error(`Cannot save the rules: ${response.status} ${text}`)
  })
}

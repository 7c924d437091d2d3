import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type Document, manifests, textOf } from './examples.ts'
import { CHART, helm } from './helm.ts'

/** Renders an upgrade in a Kubernetes cluster that holds only `stored`. */
export async function upgradeOver(
  stored: Document | Document[],
  values: object,
  chart = CHART,
): Promise<Map<string, Document>> {
  const known = manifests(
    ['tls/flockmq', 'zones', 'tls/backup', 'tls/maintenance']
      .map((name) => textOf(`kubernetes/${name}.yml`))
      .join('---\n'),
  )
  const server = await mockApiServer([...known.values(), { apiVersion: 'v1', kind: 'Secret' }], [stored].flat())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const args = ['template', 'flockmq', chart, '--is-upgrade', '--dry-run=server', '--disable-openapi-validation']
  try {
    return manifests(await helm(args, values, url))
  } finally {
    server.close()
  }
}

/** Starts a Kubernetes API server that knows the kinds of `documents`, and holds only `stored`. */
async function mockApiServer(documents: readonly Document[], stored: readonly Document[]) {
  const pages = new Map<string, Document>([
    ['/version', { major: '1', minor: '30', gitVersion: 'v1.30.0' }],
    ['/api', { kind: 'APIVersions', versions: ['v1'] }],
    ['/apis', { kind: 'APIGroupList', groups: [] }],
  ])
  for (const document of stored) {
    const api = document.apiVersion === 'v1' ? '/api/v1' : `/apis/${document.apiVersion}`
    pages.set(`${api}/namespaces/default/${document.kind.toLowerCase()}s/${document.metadata.name}`, document)
  }
  const kinds = new Map(documents.map(({ kind, apiVersion }) => [kind, apiVersion]))
  for (const [kind, groupVersion] of kinds) {
    const [name, version] = groupVersion.split('/')
    const path = version === undefined ? '/api/v1' : `/apis/${groupVersion}`
    if (version !== undefined && !pages.has(path))
      pages.get('/apis').groups.push({ name, versions: [{ groupVersion, version }] })
    const resources = [
      ...(pages.get(path)?.resources ?? []),
      { kind, name: `${kind.toLowerCase()}s`, namespaced: !kind.startsWith('Cluster') },
    ]
    pages.set(path, { kind: 'APIResourceList', groupVersion, resources })
  }
  const server = createServer((request, response) => {
    const page = pages.get(request.url!.split('?')[0]!)
    response.writeHead(page ? 200 : 404, { 'content-type': 'application/json' })
    response.end(
      JSON.stringify(page ?? { apiVersion: 'v1', kind: 'Status', status: 'Failure', reason: 'NotFound', code: 404 }),
    )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return server
}

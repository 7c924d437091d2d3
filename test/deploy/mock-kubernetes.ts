import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { onTestFinished } from 'vitest'
import { Authority } from '../modules/mqtt/listener/harness.ts'

/** Starts an API server on 127.0.0.1 for the current test. `respond` serves the Kubernetes nodes to callers with the token. */
export async function mockKubernetes(respond: (machine: string, response: ServerResponse) => void) {
  const authority = new Authority()
  const { cert, key } = authority.issue('server', '/CN=kubernetes')
  const token = 'service-account-token'
  const requested: string[] = []
  const server = createServer({ cert: readFileSync(cert), key: readFileSync(key) }, (request, response) => {
    const machine = /^\/api\/v1\/nodes\/([^/]+)$/.exec(request.url!)?.[1]
    if (request.headers.authorization !== `Bearer ${token}`) return void response.writeHead(401).end()
    if (request.method !== 'GET' || machine === undefined) return void response.writeHead(403).end()
    requested.push(machine)
    respond(machine, response)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    server.close().closeAllConnections()
    authority.remove()
  })
  const { port } = server.address() as AddressInfo
  return { port, token, ca: readFileSync(authority.ca.cert, 'utf8'), requested }
}

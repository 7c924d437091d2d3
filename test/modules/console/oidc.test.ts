/** Signs in with a real provider in a browser, through a load balancer that sends each request to another node. */
import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Client, credentials, Metadata, type StatusObject, status } from '@grpc/grpc-js'
import { expect, onTestFinished, test } from 'vitest'
import { Fleet } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { AUDIENCE, CLIENT_SECRET, TestProvider } from '../../support/oidc-provider.ts'
import { until } from '../../support/wait.ts'
import { launchBrowser, newTab } from './browser.ts'

const TOKEN = 'token-of-the-oidc-test'
const PREFIX = '/ops/mqtt'

/** Serves the nodes in turn under a sub-path. The two steps of a sign-in always reach different ones. */
async function startBalancer(nodes: readonly NodeProcess[], urls: string[]): Promise<string> {
  let turn = 0
  const balancer = createServer((incoming, outgoing) => {
    const { url = '', method, headers } = incoming
    urls.push(url)
    const index = url.endsWith('/sign-in/start') ? 0 : url.endsWith('/sign-in') ? 1 : turn++ % nodes.length
    const forwarded = request(nodes[index]!.api + url.slice(PREFIX.length), { method, headers }, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode!, response.headers))
    })
    incoming.pipe(forwarded.on('error', () => outgoing.destroy()))
  })
  await once(balancer.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => balancer.close().closeAllConnections())
  return `http://127.0.0.1:${(balancer.address() as AddressInfo).port}${PREFIX}`
}

/** Calls a gRPC method whose request has the tenant `acme` as its first field. */
function callGrpc(node: NodeProcess, path: string, token: string): Promise<StatusObject> {
  const client = new Client(node.rpcAddress, credentials.createInsecure())
  const metadata = new Metadata()
  metadata.set('authorization', `Bearer ${token}`)
  const bytes = (value: Buffer) => value
  return new Promise<StatusObject>((resolve) => {
    client.makeUnaryRequest(path, bytes, bytes, Buffer.from('\x0a\x04acme'), metadata, () => {}).on('status', resolve)
  }).finally(() => client.close())
}

test('people sign in and out with OpenID Connect behind a load balancer', async () => {
  const fleet = new Fleet({ token: TOKEN })
  onTestFinished(() => fleet.end())
  const urls: string[] = []
  const base = await startBalancer(fleet.nodes, urls)
  // On Linux, the provider is another site than the console.
  const host = process.platform === 'linux' ? '127.0.0.2' : '127.0.0.1'
  const provider = await new TestProvider().start(`${base}/console/`, {}, host)
  onTestFinished(() => provider.stop())
  const settings = [
    `issuer=${provider.issuer}`,
    'clientId=confidential',
    `clientSecret=${CLIENT_SECRET}`,
    `audience=${AUDIENCE}`,
    'rolesClaim=realm_access.roles',
    'roles.admin=platform',
    'roles.read=staff',
    'tenantClaim=organization',
    'tenantRoles.read=customer',
  ].flatMap((each) => ['--set', `api.oidc.${each}`])
  provider.isDown = true
  const nodes = await fleet.star(2, ['--set', `api.token=${TOKEN}`, ...settings])
  for (const node of nodes) await node.logged(/^ready /m)
  const [first, second] = nodes as [NodeProcess, NodeProcess]
  expect(await second.call('GET', '/whoami')).toMatchObject({ name: 'api.token' })

  const browser = await launchBrowser()
  onTestFinished(() => browser.close())
  const page = await newTab(browser, null, {})
  page.setDefaultTimeout(90_000)
  const errors: unknown[] = []
  page.on('pageerror', (error) => errors.push(error))
  const signInButton = page.getByRole('button', { name: `Sign in with ${host}` })
  const signIn = async (login: string) => {
    await signInButton.click()
    await page.getByLabel('Login').fill(login)
    await page.keyboard.press('Enter')
  }
  const heading = page.getByRole('heading', { name: 'Clients', level: 1 })
  const currentSession = () => page.evaluate<string>("sessionStorage.getItem('flockmq.token')")
  const send = (node: NodeProcess, path: string, token: string, method = 'GET') =>
    fetch(node.api + path, { method, headers: { authorization: `Bearer ${token}` } })

  const view = `${base}/console/#/clients?tenant=plant`
  await page.goto(view)
  await signInButton.click()
  await page.getByRole('alert').getByText('Cannot use the OpenID provider').waitFor()
  provider.isDown = false
  const robot = await provider.robotToken()
  for (const node of nodes)
    await until(async () => expect((await send(node, '/api/v1/whoami', robot)).status).toBe(200))

  await signIn('carol')
  await page.getByRole('alert').getByText('"oidc:carol" has no API role').waitFor()
  await signIn('alice')
  await heading.waitFor()
  await page.getByText('oidc:alice@example.com').waitFor()
  expect(page.url()).toBe(view)
  const alice = await currentSession()
  await send(first, '/api/v1/tokens/none', alice, 'DELETE')
  await until(async () => {
    const { entries } = await first.call<{ entries: Record<string, string>[] }>('GET', '/audit')
    const operations = entries
      .filter(({ caller }) => caller === 'oidc:alice@example.com')
      .map(({ operation }) => operation)
    expect(operations.toSorted()).toEqual(['DELETE /tokens/:name', 'POST /console/sign-in'])
  })

  await page.getByRole('button', { name: 'Sign out' }).click()
  await signInButton.waitFor()
  for (const node of nodes)
    await until(async () => expect((await send(node, '/api/v1/whoami', alice)).status).toBe(401))

  // The provider still has Alice's session, and must ask for a login all the same.
  await signIn('bob')
  await heading.waitFor()
  const bob = await currentSession()
  expect(await (await send(first, '/api/v1/whoami', bob)).json()).toEqual({
    name: 'oidc:bob',
    role: 'read',
    tenant: 'acme',
  })
  await send(first, '/console/sign-out', bob, 'POST')
  await page.getByText('Your session has ended.').waitFor()
  await signInButton.click()
  await heading.waitFor()
  expect(page.url()).toBe(view)

  const path = '/flockmq.dist.v1.Dist/ListRoutes'
  expect(await callGrpc(second, path, robot)).toMatchObject({ code: status.OK })
  expect(await callGrpc(second, path, await provider.sign({}))).toMatchObject({ code: status.PERMISSION_DENIED })
  expect(await callGrpc(second, path, await provider.sign({ aud: 'other' }))).toMatchObject({
    code: status.UNAUTHENTICATED,
  })

  expect(errors).toEqual([])
  const written = [...urls, ...nodes.map(({ allOutput }) => allOutput)].join('\n')
  for (const secret of [CLIENT_SECRET, alice, bob, 'eyJ', '[token]']) expect(written).not.toContain(secret)
})

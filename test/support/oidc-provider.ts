/** A real OpenID provider on loopback. Its pages are replaced, because the default ones load fonts from the internet. */
import { generateKeyPairSync } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { type JWTPayload, SignJWT } from 'jose'
import Provider, { type Configuration } from 'oidc-provider'
import { vi } from 'vitest'

export const CLIENT_SECRET = 'a secret+of/the-console_1'
export const AUDIENCE = 'urn:flockmq:api'

/** The claims of each account, by its login. */
const ACCOUNTS: Record<string, object> = {
  alice: { preferred_username: 'alice@example.com', realm_access: { roles: ['staff', 'platform'] } },
  bob: { preferred_username: 'bob', realm_access: { roles: ['customer'] }, organization: 'acme' },
  carol: { preferred_username: 'carol', realm_access: { roles: ['sales'] } },
}
const LOGIN_PAGE =
  '<!doctype html><link rel="icon" href="data:,"><form method="post"><label>Login <input name="login"></label></form>'

const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })

/** Has the clients `confidential` and `public` for the console, and `robot` for the client credentials grant. */
export class TestProvider {
  /** While true, every request is answered with 503. */
  isDown = false
  /** The paths of the requests so far. */
  readonly requests: string[] = []
  readonly #server = createServer()
  issuer = ''

  async start(redirectUri: string, configuration: Configuration = {}, host = '127.0.0.1'): Promise<this> {
    await once(this.#server.listen(0, host), 'listening')
    this.issuer = `http://${host}:${(this.#server.address() as AddressInfo).port}`
    // The provider warns that it keeps its state in memory.
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
    const provider = new Provider(this.issuer, { ...configurationFor(redirectUri), ...configuration })
    warn.mockRestore()
    const handle = provider.callback()
    this.#server.on('request', (request, response) => {
      this.requests.push(request.url!.split('?')[0]!)
      if (this.isDown) response.writeHead(503).end()
      else if (request.url!.startsWith('/interaction/')) void interact(provider, request, response)
      else void handle(request, response)
    })
    return this
  }

  stop(): void {
    this.#server.close().closeAllConnections()
  }

  /** Does what a browser does at the provider. Returns the query with which it is sent back. */
  async authorize(url: string, login: string): Promise<string> {
    const cookies: string[] = []
    let next = new URL(url)
    while (next.origin === this.issuer) {
      const form = next.pathname.startsWith('/interaction/') && { method: 'POST', body: `login=${login}` }
      const response = await fetch(next, { redirect: 'manual', headers: { cookie: cookies.join('; ') }, ...form })
      cookies.push(...response.headers.getSetCookie().map((cookie) => cookie.split(';')[0]!))
      if (!response.headers.has('location')) throw new Error(await response.text())
      next = new URL(response.headers.get('location')!, next)
    }
    return next.search
  }

  /** Gets an access token for the API with the client credentials grant. */
  async robotToken(): Promise<string> {
    const fields = { grant_type: 'client_credentials', client_id: 'robot', client_secret: CLIENT_SECRET }
    const response = await fetch(`${this.issuer}/token`, { method: 'POST', body: new URLSearchParams(fields) })
    return ((await response.json()) as { access_token: string }).access_token
  }

  /** Signs an access token with any claims. By default, it is valid for five minutes. */
  sign(claims: Record<string, unknown>): Promise<string> {
    const defaults = { iss: this.issuer, aud: AUDIENCE, sub: 'id-1', exp: Math.floor(Date.now() / 1000) + 300 }
    const payload: JWTPayload = { ...defaults, ...claims }
    return new SignJWT(payload).setProtectedHeader({ alg: 'ES256', kid: 'key' }).sign(privateKey)
  }
}

function configurationFor(redirectUri: string): Configuration {
  const app = { redirect_uris: [redirectUri] }
  const robot = { grant_types: ['client_credentials'], response_types: [] }
  const lifetimes = ['AccessToken', 'ClientCredentials', 'Grant', 'IdToken', 'Interaction', 'Session']
  return {
    clients: [
      { client_id: 'confidential', client_secret: CLIENT_SECRET, ...app },
      { client_id: 'public', token_endpoint_auth_method: 'none', ...app },
      { client_id: 'robot', client_secret: CLIENT_SECRET, ...robot },
    ],
    clientDefaults: {
      id_token_signed_response_alg: 'ES256',
      grant_types: ['authorization_code'],
      response_types: ['code'],
      token_endpoint_auth_method: 'client_secret_basic',
    },
    jwks: { keys: [{ ...privateKey.export({ format: 'jwk' }), kid: 'key' }] },
    cookies: { keys: ['cookie-key-of-the-test'] },
    ttl: Object.fromEntries(lifetimes.map((name) => [name, 3600])),
    pkce: { required: () => true },
    claims: { openid: ['sub'], profile: ['preferred_username', 'realm_access', 'organization'], email: ['email'] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...ACCOUNTS[sub] }) }),
    extraTokenClaims: (_, { kind }) => (kind === 'ClientCredentials' ? { realm_access: { roles: ['staff'] } } : {}),
    renderError: (context, { error_description }) => {
      context.body = error_description
    },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: (_, { clientId }) => (clientId === 'robot' ? AUDIENCE : undefined),
        getResourceServerInfo: () => ({ scope: '', accessTokenFormat: 'jwt', jwt: { sign: { alg: 'ES256' } } }),
      },
    },
  }
}

/** Shows the login form, or accepts it. An unknown login denies the request. */
async function interact(provider: Provider, request: IncomingMessage, response: ServerResponse): Promise<void> {
  if (request.method === 'GET') return void response.writeHead(200, { 'content-type': 'text/html' }).end(LOGIN_PAGE)
  const accountId = new URLSearchParams(await text(request)).get('login')!
  if (!(accountId in ACCOUNTS)) {
    const denial = { error: 'access_denied', error_description: 'No such account' }
    return await provider.interactionFinished(request, response, denial)
  }
  const { params } = await provider.interactionDetails(request, response)
  const grant = new provider.Grant({ accountId, clientId: params.client_id as string })
  grant.addOIDCScope(params.scope as string)
  await provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  })
}

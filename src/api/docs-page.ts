import { createHash } from 'node:crypto'
import { PROBES, tagsOf } from './openapi.ts'
import { PROBLEMS } from './problems.ts'
import { API_ROLES, type ApiRoute, type Schema } from './routes.ts'

const STYLE = `
:root { color-scheme: light dark; font: 16px/1.5 system-ui, sans-serif }
body { max-width: 60rem; margin: 0 auto; padding: 1rem }
h1, h2 { line-height: 1.2 }
h2 { margin-top: 2.5rem; border-bottom: 1px solid #8886 }
nav a { margin-right: 1em }
summary { padding: .35rem 0; cursor: pointer }
summary code { font-weight: 600 }
details[open] { margin: .5rem 0 1rem; padding: 0 1rem 1rem; border: 1px solid #8886; border-radius: .4rem }
b.method { display: inline-block; width: 4.5rem; font-family: ui-monospace, monospace }
small { opacity: .75 }
pre, table { overflow-x: auto; margin: .5rem 0 }
pre { padding: .6rem; background: #8882; border-radius: .3rem }
td, th { padding: .15rem .8rem .15rem 0; text-align: left; vertical-align: top }
tr:target { background: #fd06 }
`

/** The Content-Security-Policy of the page. It allows only the inline style sheet. */
export const PAGE_POLICY = [
  "default-src 'none'",
  `style-src 'sha256-${createHash('sha256').update(STYLE).digest('base64')}'`,
  "base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
].join('; ')

/**
 * Renders the API reference as one self-contained HTML page without scripts.
 * @param origin the URL at which the reader reaches this node, so that the curl examples work
 */
export function docsPage(routes: readonly ApiRoute[], origin: string): string {
  const tags = tagsOf(routes)
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>FlockMQ: HTTP API</title>
<style>${STYLE}</style>
<h1>FlockMQ: HTTP API</h1>
<p>Any node serves requests for the whole cluster. This reference is also available as
<a href="/api/docs/openapi.json">openapi.json</a> (OpenAPI 3.1).
<p>Authenticate with <code>Authorization: Bearer TOKEN</code>. <code>api.token</code> has full access, and each entry of
<code>api.tokens</code> has an API role. Each role includes the ones before it: ${API_ROLES.join(', ')}. A token
restricted to one tenant can only access paths under <code>/api/v1/tenants/TENANT</code>.
<nav>${[...tags, 'problems'].map((tag) => `<a href="#${html(tag)}">${html(tag)}</a>`).join('')}</nav>
${tags.map((tag) => section(tag, routes, origin)).join('')}
${problems()}
`
}

function section(tag: string, routes: readonly ApiRoute[], origin: string): string {
  const own = routes.filter((route) => route.tag === tag).map((route) => operation(route, origin))
  const probes = PROBES.map(({ url, role, summary }) => {
    return `<details><summary><b class="method">GET</b><code>${url}</code> ${summary}</summary>
<p><small>${role === null ? 'Needs no token.' : `Needs the API role ${role}.`}</small>${example({ method: 'GET', token: role !== null }, origin + url)}</details>`
  })
  return `<h2 id="${html(tag)}">${html(tag)}</h2>${(tag === 'probes' ? probes : own).join('')}`
}

function operation(route: ApiRoute, origin: string): string {
  const { method, role, summary, params = {}, query = {}, requiredQuery = [], body, result, clusterWide } = route
  const path = `/api/v1${route.path}`
  const scope = clusterWide ? ' and a cluster-wide token' : ''
  const parts = [
    `<p><small>Needs the API role ${role}${scope}.</small>`,
    fields('Path', params),
    fields('Query', query, requiredQuery),
  ]
  if (body === 'bytes') parts.push('<p>Body: any bytes.')
  else if (body !== undefined) parts.push(schema('Body', body))
  parts.push(example({ method, token: true, body, requiredQuery }, origin + path))
  if (result !== undefined) parts.push(schema('stream' in route ? 'Events' : 'Response', result))
  return `<details><summary><b class="method">${method}</b><code>${html(path)}</code> ${html(summary)}</summary>
${parts.join('\n')}</details>`
}

function fields(title: string, properties: Readonly<Record<string, Schema>>, required: readonly string[] = []): string {
  const rows = Object.entries(properties).map(([name, { description = '', ...rest }]) => {
    const needed = required.includes(name) ? ', required' : ''
    return `<tr><td><code>${html(name)}</code><td>${html(kindOf(rest))}${needed}<td>${html(String(description))}`
  })
  return rows.length === 0 ? '' : `<table><tr><th>${title}<th><th>${rows.join('')}</table>`
}

/** Renders a flat object schema as a table, and a nested one as JSON. */
function schema(title: string, given: Schema): string {
  const { properties, required } = given as { properties?: Record<string, Schema>; required?: readonly string[] }
  const flat = properties !== undefined && Object.values(properties).every((field) => isPlain(field))
  if (flat) return fields(title, properties, required)
  return `<p>${title}<pre>${html(JSON.stringify(given, null, 2))}</pre>`
}

const isPlain = ({ properties, items, oneOf, anyOf }: Schema) => {
  return [properties, items, oneOf, anyOf].every((inner) => inner === undefined)
}

function kindOf({ type, enum: choices, minimum, maximum, default: otherwise }: Schema): string {
  const kind = Array.isArray(choices) ? choices.join(' | ') : [type ?? 'any'].flat().join(' | ')
  const range = minimum === undefined && maximum === undefined ? '' : ` ${minimum ?? ''}..${maximum ?? ''}`
  return `${kind}${range}${otherwise === undefined ? '' : `, default ${otherwise}`}`
}

interface ExampleRequest {
  method: ApiRoute['method']
  token: boolean
  body?: ApiRoute['body'] | undefined
  requiredQuery?: readonly string[]
}

/** Renders a curl command. Words in capitals are placeholders. */
function example({ method, token, body, requiredQuery = [] }: ExampleRequest, url: string): string {
  const parts = ['curl']
  if (method !== 'GET') parts.push(`-X ${method}`)
  if (token) parts.push('-H "Authorization: Bearer $TOKEN"')
  if (body === 'bytes') parts.push('--data-binary @FILE')
  else if (body !== undefined) parts.push(`--json '${sample('', body)}'`)
  const address = url.replaceAll(/\/:(\w+)/g, (_, name: string) => `/${name.toUpperCase()}`)
  const query = requiredQuery.map((name) => `${name}=${name.toUpperCase()}`).join('&')
  parts.push(query === '' ? address : `'${address}?${query}'`)
  return `<pre>${html(parts.join(' '))}</pre>`
}

/** Returns a sample JSON value for a schema, with every required field. */
function sample(name: string, given: Schema): string {
  const { type, enum: choices, required = [], properties = {}, items, minProperties } = given as Described
  if (type === 'array') return `[${sample(name, items ?? {})}]`
  if (type === 'object' && minProperties !== undefined) return '{"NAME":"VALUE"}'
  if (type === 'object') return `{${required.map((key) => `"${key}":${sample(key, properties[key]!)}`).join(',')}}`
  const isText = choices !== undefined || [type].flat().includes('string')
  return isText ? `"${name.toUpperCase()}"` : name.toUpperCase()
}

interface Described {
  type?: string | readonly string[]
  enum?: readonly unknown[]
  required?: readonly string[]
  properties?: Readonly<Record<string, Schema>>
  items?: Schema
  minProperties?: number
}

function problems(): string {
  const rows = Object.entries(PROBLEMS).map(([code, { status, title }]) => {
    return `<tr id="${code}"><td>${status}<td><code>${code}</code><td>${title}`
  })
  return `<h2 id="problems">problems</h2><p>Errors are <code>application/problem+json</code> (RFC 9457): <code>detail</code>
explains the error, and <code>code</code> identifies it for programs.<table><tr><th>Status<th>Code<th>${rows.join('')}</table>`
}

function html(text: string): string {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;')
}

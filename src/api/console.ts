/** Serves the files of the web console. They need no token: they are the same for every cluster. */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { FastifyInstance, FastifyReply, FastifyRequest } from 'fastify'
import { BrokerError } from '../base/errors.ts'
import { packageRoot } from '../base/io/package-root.ts'
import type { Access } from '../rpc/access/api-roles.ts'
import type { ApiRoute } from './routes.ts'
import { guarded } from './server.ts'

/**
 * The web console's files with their media types. The build writes each of them to build/console, both plain and
 * gzipped.
 */
const FILES = {
  'index.html': 'text/html; charset=utf-8',
  'console.js': 'text/javascript; charset=utf-8',
  'console.css': 'text/css; charset=utf-8',
  'icon.svg': 'image/svg+xml',
}

/**
 * The web console's Content Security Policy. The page can load from and send requests to only its own origin. It cannot
 * be framed, and cannot turn a string into markup or code.
 */
const POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join('; ')

const HEADERS = {
  'content-security-policy': POLICY,
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  // The browser revalidates each file by its ETag, so that it loads the new console after an upgrade.
  'cache-control': 'no-cache',
  vary: 'accept-encoding',
}

interface ConsoleFile {
  body: Buffer
  etag: string
}

/** By file name. All responses share one buffer, so clients that do not read theirs hold no memory. */
const loaded = new Map<string, Promise<ConsoleFile>>()

export function addConsole(server: FastifyInstance, routes: readonly ApiRoute[]): void {
  // Redirect to the console with a relative URL, so that the redirect also works when a proxy serves the API under a
  // sub-path.
  for (const path of ['/', '/console']) server.get(path, guarded('anybody'), (_, reply) => reply.redirect('console/'))
  for (const [name, type] of Object.entries(FILES)) {
    const path = `/console/${name === 'index.html' ? '' : name}`
    server.get(path, guarded('anybody'), (request, reply) => sendFile(name, type, request, reply))
  }
  server.get('/console/access.json', guarded('anybody'), (_, reply) => reply.headers(HEADERS).send(accessTable(routes)))
}

/** Returns who may call each operation, so that the console can hide the others. The OpenAPI document is as public. */
function accessTable(routes: readonly ApiRoute[]): Record<string, Access> {
  return Object.fromEntries(
    routes.map(({ method, path, role, clusterWide = false, anyTenant = false }) => [
      `${method} ${path.replaceAll(/:(\w+)/g, '{$1}')}`,
      { role, clusterWide, anyTenant },
    ]),
  )
}

async function loadFile(file: string): Promise<ConsoleFile> {
  const body = await readFile(join(packageRoot(), 'build', 'console', file))
  return { body, etag: `"${createHash('sha256').update(body).digest('base64url').slice(0, 16)}"` }
}

async function sendFile(
  name: string,
  type: string,
  request: FastifyRequest,
  reply: FastifyReply,
): Promise<FastifyReply> {
  const isGzipped = /\bgzip\b(?!;\s*q=0(\.0*)?\s*(,|$))/.test(request.headers['accept-encoding'] ?? '')
  const file = isGzipped ? `${name}.gz` : name
  if (!loaded.has(file)) loaded.set(file, loadFile(file))
  const { body, etag } = await loaded.get(file)!.catch((cause) => {
    loaded.delete(file)
    if (cause.code !== 'ENOENT') throw cause
    throw new BrokerError(
      'NOT_FOUND',
      `The console's file ${name} is missing: run \`npm run build\`, or reinstall FlockMQ`,
    )
  })
  reply.headers({ ...HEADERS, etag })
  if (request.headers['if-none-match']?.includes(etag)) return reply.code(304).send()
  if (isGzipped) reply.header('content-encoding', 'gzip')
  return reply.type(type).send(body)
}

import { accessSync, constants, existsSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { chooseAuth } from '../../auth/factory.ts'
import { fileWarnings } from '../../auth/file-warnings.ts'
import { userNameReader } from '../../auth/identity.ts'
import { parseAclFile, parseUsersFile } from '../../auth/users-file.ts'
import { errorMessage } from '../../base/errors.ts'
import { requireReadable } from '../../base/io/bounded-read.ts'
import { describeFileError, readListFile } from '../../base/io/text-file.ts'
import { silentLogger } from '../../base/logging.ts'
import { loadTls } from '../../base/net/client-tls.ts'
import { proxyFor } from '../../base/net/http-proxy.ts'
import { systemClock } from '../../base/time/clock.ts'
import { authProviders } from '../../config/auth-providers.ts'
import { outgoingUrls } from '../../config/cross-validation.ts'
import type { Config } from '../../config/index.ts'
import { prepareDataDirectory } from '../../data-dir/data-dir.ts'
import { dataDirectoryError } from '../../data-dir/errors.ts'
import { EventBus } from '../../events/event-bus.ts'
import { makeSinks } from '../../events/sinks/index.ts'
import { findFault } from '../../mqtt/listener/certificate-check.ts'
import { loadCredentials, type PemFiles } from '../../mqtt/listener/certificates.ts'
import { renewalsDirectory } from '../../mqtt/listener/stored-renewals.ts'
import { usesTls } from '../../mqtt/listener/types.ts'
import { checkUnixPath } from '../../mqtt/listener/unix-path.ts'
import type { AuthPlugin } from '../../plugin/contract.ts'
import { loadPlugin, type PluginKind } from '../../plugin/loader.ts'
import { httpEnvironment } from '../../process/http-environment.ts'

const PATH_SHOWN_MAX = 200
const CONTEXT = { clock: systemClock, logger: silentLogger }

/**
 * Opens every file that a node with this configuration would open, with the loaders that start-up uses, and returns one line for
 * each problem. It writes nothing, takes no lock and opens no port, so it can run beside a running node.
 * @param warnings receives the probable typing errors in users and ACL files, and a certificate that peers would reject
 */
export async function checkFiles(config: Config, warnings: string[] = []): Promise<string[]> {
  const { plugins } = config
  warnings.push(...(await certificateWarnings(config)))
  return [
    ...(await checkEndpoints(config)),
    ...(await checkAuth(config, () => true, warnings)),
    ...(await checkModules(plugins)),
    ...(await checkSinks(plugins)),
    ...(await checkOutgoingHttp(config)),
    ...(await checkConnectors(config)),
  ]
}

/**
 * Checks the files that a configuration refers to, before that configuration is reloaded. Unlike {@link checkFiles}, it
 * does not instantiate plugin modules, because that may have side effects.
 */
export async function checkReloadedFiles(config: Config): Promise<string[]> {
  return [
    ...(await checkEndpoints(config)),
    ...(await checkAuth(config, (auth) => auth === 'file' || auth === 'jwt')),
    ...(await checkConnectors(config)),
  ]
}

async function checkEndpoints({ node, mqtt, api, rpc }: Config): Promise<string[]> {
  const problems: string[] = []
  for (const [name, { enabled, type, tls, path }] of Object.entries(mqtt.listeners)) {
    if (!enabled || !node.roles.includes('mqtt')) continue
    const key = `mqtt.listeners.${name}`
    if (usesTls(type)) problems.push(...(await checkCertificates(key, tls)))
    if (type !== 'unix' || path === null) continue
    problems.push(
      ...checkSocketDirectory(`${key}.path`, path),
      ...(await attempt(key, () => checkUnixPath(name, path))),
    )
  }
  problems.push(...(await checkCertificates('api', { ...api.tls, ca: null })))
  problems.push(...(await checkCertificates('rpc', rpc.tls)))
  return problems
}

/** Lists the endpoints that have a certificate, each by the configuration key above its `tls`. */
export function tlsEndpoints({ node, mqtt, api, rpc }: Config): { endpoint: string; host: string; files: PemFiles }[] {
  const listeners = Object.entries(mqtt.listeners).filter(([, { enabled }]) => enabled && node.roles.includes('mqtt'))
  return [
    { endpoint: 'api', host: api.host, files: { ca: null, ...api.tls } },
    { endpoint: 'rpc', host: rpc.host, files: rpc.tls },
    ...listeners.map(([name, { host, tls }]) => ({ endpoint: `mqtt.listeners.${name}`, host, files: tls })),
  ]
    .filter(({ files }) => files.cert !== null)
    .map((each) => ({ ...each, files: { renewals: renewalsDirectory(node.data), ...each.files } }))
}

async function certificateWarnings(config: Config): Promise<string[]> {
  const warnings: string[] = []
  for (const { endpoint, files } of tlsEndpoints(config)) {
    const credentials = await loadCredentials(endpoint, files).catch(() => null)
    const context = { endpoint, isMutual: endpoint === 'rpc', nowMs: Date.now() }
    const fault = credentials && (await findFault(credentials, context))
    if (fault) warnings.push(fault.message)
    const unbound = endpoint !== 'rpc' && credentials?.clientCas.warning
    if (unbound) warnings.push(`${endpoint}.${unbound}`)
  }
  return warnings
}

async function checkConnectors({ node, connectors }: Config): Promise<string[]> {
  const problems: string[] = []
  for (const [name, { tls }] of node.roles.includes('mqtt') ? Object.entries(connectors) : []) {
    problems.push(...(await attempt(`connectors.${name}`, () => loadTls(tls))))
  }
  return problems
}

/** Checks that the data directory can be used or created, without creating it. */
export function checkDataDirectory(directory: string): Promise<string[]> {
  return attempt('node.data', () => assertUsable(directory))
}

/**
 * Runs the loader for a configuration key and returns its error message, if any. The message is prefixed with the key
 * unless it already starts with the key.
 */
async function attempt(key: string, load: () => unknown): Promise<string[]> {
  try {
    await load()
    return []
  } catch (error) {
    const message = errorMessage(error)
    return [message.startsWith(key) ? message : `${key}: ${message}`]
  }
}

/** Reports every file that cannot be read. The start-up loaders would stop at the first such file. */
function checkReadable(files: Record<string, string | null>): string[] {
  const problems: string[] = []
  for (const [key, path] of Object.entries(files)) {
    if (path === null) continue
    try {
      requireReadable(path, { allowsPipe: true })
    } catch (error) {
      // Do not print a very long path. The user has probably configured the private key itself instead of its file
      // name.
      const shown = path.length > PATH_SHOWN_MAX ? 'the file' : `"${resolve(path)}"`
      problems.push(`${key}: cannot read ${shown}: ${describeFileError(error)}`)
    }
  }
  return problems
}

function assertUsable(directory: string): void {
  const path = resolve(directory)
  let existing = path
  while (!existsSync(existing) && dirname(existing) !== existing) existing = dirname(existing)
  if (!statSync(existing).isDirectory()) throw dataDirectoryError(path, { code: 'ENOTDIR' })
  try {
    accessSync(existing, constants.W_OK | constants.X_OK)
  } catch (error) {
    throw dataDirectoryError(path, error)
  }
  if (existing !== path) return
  // Use `prepareDataDirectory` only as a check: it changes nothing in a directory that already exists. It throws if the
  // directory holds files that are not FlockMQ's, files that this user may not use, or data in a newer format.
  prepareDataDirectory(path)
}

function checkSocketDirectory(key: string, path: string): string[] {
  const directory = dirname(resolve(path))
  try {
    accessSync(directory, constants.W_OK | constants.X_OK)
    return []
  } catch (error) {
    const reason = existsSync(directory) ? describeFileError(error) : 'there is no such directory'
    return [`${key}: cannot create a socket in "${directory}": ${reason}`]
  }
}

async function checkCertificates(key: string, files: PemFiles): Promise<string[]> {
  const unreadable = checkReadable({
    [`${key}.tls.cert`]: files.cert,
    [`${key}.tls.key`]: files.key,
    [`${key}.tls.ca`]: files.ca,
    [`${key}.tls.crl`]: files.crl ?? null,
  })
  // Skip loading if only one of the certificate and the private key is configured. Configuration validation already
  // reports that error.
  if (unreadable.length > 0 || files.cert === null || files.key === null) return unreadable
  return await attempt(key, () => loadCredentials(key, files))
}

/** Checks those auth providers of the node and its listeners that `selects` accepts. */
async function checkAuth(
  config: Config,
  selects: (auth: string) => boolean,
  warnings: string[] = [],
): Promise<string[]> {
  const problems: string[] = []
  const checked = new Set<string>()
  for (const { key, auth, authFile } of authProviders(config)) {
    if (!selects(auth) || (authFile === null && checked.has(auth))) continue
    if (authFile === null) checked.add(auth)
    const plugins = { ...config.plugins, auth, authFile: authFile ?? config.plugins.authFile }
    problems.push(...(await checkProvider(plugins, auth === 'file' && authFile === null ? 'plugins' : key, warnings)))
  }
  return problems
}

async function checkProvider(plugins: Config['plugins'], key: string, warnings: string[]): Promise<string[]> {
  const { auth, authJwt, authHttp } = plugins
  const load = async (start: boolean) => {
    const guard = { ...CONTEXT, events: new EventBus(CONTEXT) }
    const loadModule = () => loadPlugin<AuthPlugin>('auth', auth, process.cwd(), CONTEXT)
    const { plugin } = await chooseAuth({ ...plugins, ...CONTEXT, folder: process.cwd() }, guard, loadModule)
    if (!start) return
    await plugin.start?.()
    await plugin.stop?.()
  }
  switch (auth) {
    case 'builtin':
      return []
    case 'file':
      return await checkUsersAndAcl(plugins, `${key}.authFile`, () => load(true), warnings)
    case 'jwt': {
      // A JWKS URL is not fetched, because checking the configuration must not depend on the network.
      if (authJwt.keyFile === null || authJwt.jwks !== null) return []
      const unreadable = checkReadable({ 'plugins.authJwt.keyFile': authJwt.keyFile })
      return unreadable.length > 0 ? unreadable : await attempt('plugins.authJwt.keyFile', () => load(true))
    }
    case 'http':
      return isUrl(authHttp.url) ? await attempt('plugins.authHttp', () => load(false)) : []
    case 'postgres':
      return await attempt('plugins.authPostgres', () => loadTls(plugins.authPostgres.tls))
    default: {
      const hint = /^\w+$/.test(auth) ? '; the built-in values are none, builtin, file, jwt, http and postgres' : ''
      return (await attempt(`${key}.auth`, () => load(false))).map((problem) => problem + hint)
    }
  }
}

async function checkUsersAndAcl(
  plugins: Config['plugins'],
  key: string,
  load: () => unknown,
  warnings: string[],
): Promise<string[]> {
  const { path, acl } = plugins.authFile
  const readName = userNameReader(plugins.tenantFromUser)
  const read = (name: string, file: string, parse: typeof parseUsersFile | typeof parseAclFile) =>
    attempt(`${key}.${name}`, async () => {
      const content = parse(await readListFile(file), file, readName)
      warnings.push(...fileWarnings(content).map((warning) => `${key}.${name}: ${warning}`))
    })
  const users = checkReadable({ [`${key}.path`]: path })
  const rules = checkReadable({ [`${key}.acl`]: acl })
  if (users.length === 0 && path !== null) {
    users.push(...(await read('path', path, parseUsersFile)))
  }
  if (rules.length === 0 && acl !== null) {
    rules.push(...(await read('acl', acl, parseAclFile)))
  }
  if (users.length + rules.length > 0 || path === null || acl === null) return [...users, ...rules]
  // The users file and the ACL file are each valid. Now load the file authentication plugin, which also checks that
  // they are consistent with each other.
  return await attempt(key, load)
}

/**
 * Checks the plugin modules by importing them and calling their factories, as at start-up. The plugins are not started.
 */
async function checkModules(plugins: Config['plugins']): Promise<string[]> {
  const kinds: [keyof typeof plugins, PluginKind, readonly (string | null)[]][] = [
    ['events', 'event', plugins.events],
    ['settings', 'settings', [plugins.settings]],
    ['throttle', 'throttle', [plugins.throttle]],
    ['balancer', 'balancer', [plugins.balancer]],
    ['splitPoints', 'split points', [plugins.splitPoints]],
    ['userProperties', 'user properties', [plugins.userProperties]],
    ['subBrokers', 'sub-broker', plugins.subBrokers],
  ]
  const problems: string[] = []
  for (const [key, kind, specifiers] of kinds) {
    for (const specifier of specifiers.filter((each) => each !== null)) {
      problems.push(...(await attempt(`plugins.${key}`, () => loadPlugin(kind, specifier, process.cwd(), CONTEXT))))
    }
  }
  return problems
}

/**
 * Checks the webhook event sinks by creating them. That validates their HTTP headers, including any that come from a
 * file.
 */
async function checkSinks({ sinks }: Config['plugins']): Promise<string[]> {
  const problems: string[] = []
  for (const [name, sink] of Object.entries(sinks)) {
    if (sink.type !== 'webhook' || !isUrl(sink.url)) continue
    problems.push(
      ...(await attempt(`plugins.sinks.${name}`, () => makeSinks({ [name]: sink }, systemClock, silentLogger))),
    )
  }
  return problems
}

/** Validates the HTTP proxy environment variables that apply to the configured URLs, without making any request. */
async function checkOutgoingHttp(config: Config): Promise<string[]> {
  const { variables } = httpEnvironment()
  const problems: string[] = []
  for (const [key, url] of outgoingUrls(config)) {
    if (isUrl(url)) problems.push(...(await attempt(key, () => proxyFor(new URL(url!), variables))))
  }
  return problems
}

/** True for a valid URL. The checks here skip any other value, because configuration validation reports it. */
function isUrl(url: string | null): boolean {
  return url !== null && URL.canParse(url)
}

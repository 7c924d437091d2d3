import { randomBytes } from 'node:crypto'
import { lookup } from 'node:dns/promises'
import { hostname, networkInterfaces } from 'node:os'
import { join, resolve, sep } from 'node:path'
import { checkFirstUser } from '../../auth/builtin/first-user.ts'
import { generateSecret } from '../../auth/generated-secret.ts'
import { hashPassword } from '../../auth/password.ts'
import { makeStdoutPrivate } from '../../base/io/private-files.ts'
import { systemClock, within } from '../../base/time/clock.ts'
import { addressOf, parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import type { FlagsOf } from '../../command/commander.ts'
import { usageError } from '../../command/exit.ts'
import { expandedHome } from '../../command/load-config.ts'
import { show } from '../../command/output.ts'
import { readLineFromStdin } from '../../command/prompt.ts'
import { printWarnings } from '../../command/report-error.ts'
import { createFiles, type NewFile } from '../../command/write-files.ts'
import { CLUSTER_OPTIONS } from '../../config/schema-cluster.ts'
import { canonicalHost } from '../../features/certificates/pki/hosts.ts'
import { BACKEND_ROLE, configText, DEVICE_ROLE, FILE_NAMES } from './config-text.ts'
import type { declareInit } from './declaration.ts'
import { type Endpoint, ipOf, isAllLoopback, planConfigs } from './plan.ts'

export type InitFlags = FlagsOf<typeof declareInit>

interface InitResult {
  files: string[]
  user: string
  /** The password that `flockmq init` generated, or null if the caller supplied one. */
  password: string | null
  seeds: string[]
  /** The address of the web console, on the machine of the first node. */
  console: string
  /** The file with the API token, which the console asks for. */
  tokenFile: string
  /** The nodes that have their own configuration file. Empty if all nodes use the same one. */
  nodes: { name: string; host: string; start: string }[]
  /** The commands that start the first node, publish a first message and add a node. */
  next: { start: string; publish: string; invite: string }
}

const LOOKUP_MS_MAX = 5_000

const CA_ADVICE = [
  `Give clients ${FILE_NAMES.ca} as their CA file. The nodes renew their certificates by themselves.`,
  `That and \`flockmq invite\` need ${FILE_NAMES.caKey} on at least one node: back it up, and keep it secret.`,
]

/** Writes a configuration with its secrets into a directory. It writes all files, or none. */
export async function init(given: string, flags: InitFlags): Promise<number> {
  const { user, plaintext = false, tlsName = [], rsa = false } = flags
  const directory = resolve(given)
  const data = checkedDataPath(directory, flags.data)
  const nodes = parseNodes(flags.cluster)
  const seeds = nodes.map(({ host, port }) => addressOf(host, port))
  const hosts = [...tlsName.map((name) => checkedHost('--tls-name', name)), ...nodes.map(({ host }) => host)]
  const password = flags.stdin ? await readLineFromStdin() : generateSecret().password
  if (password === '') throw usageError('An empty password is not allowed')
  const passwordHash = await hashPassword(password)
  const [problem] = checkFirstUser({ name: user, passwordHash })
  if (problem !== undefined) throw usageError(`--user: ${problem}`)

  const resolved = await resolveHosts(nodes)
  const plans = planConfigs(nodes, ownAddresses())
  if (data !== undefined) {
    if (plans.length > 1)
      throw usageError('--data needs one file for all nodes: give each its own host, and the same port')
    plans[0]!.data = data
  }
  const files: NewFile[] = [
    ...plans.map((plan) => ({
      name: plan.file,
      text: configText({ directory, seeds, plaintext, user, passwordHash }, plan),
    })),
    { name: FILE_NAMES.token, text: `${randomBytes(24).toString('hex')}\n` },
    { name: FILE_NAMES.secret, text: `${randomBytes(32).toString('hex')}\n` },
    ...(await certificateFiles([...hosts, ...ownHosts(), ...resolved.flatMap(({ ips }) => ips)], rsa)),
  ]
  const pathOf = (name: string) => shellWord(join(directory, name))
  const start = (file: string) => `flockmq start -c ${pathOf(file)}`
  const { file, ports } = plans[0]!
  const broker = `--url mqtts://localhost:${ports.tls} --ca ${pathOf(FILE_NAMES.ca)}`
  const result: InitResult = {
    files: createFiles(directory, files, 'choose another directory'),
    user,
    password: flags.stdin ? null : password,
    seeds,
    console: `https://localhost:${ports.api}/console/`,
    tokenFile: join(directory, FILE_NAMES.token),
    nodes: plans.flatMap(({ node, file }) => (node ? { name: node.name, host: node.host, start: start(file) } : [])),
    next: {
      start: start(file),
      publish: `flockmq pub ${broker} -u ${shellWord(user)} -t hello -m world -P`,
      invite: `flockmq invite ${nodes.length > 0 && isAllLoopback(nodes) ? 'NAME --local 100' : 'HOST'} -c ${pathOf(file)}`,
    },
  }
  const unresolved = resolved.filter(({ host, ips }) => ips.length === 0 && !ownHosts().includes(host))
  printWarnings(
    unresolved.map(
      ({ host }) =>
        `${host} does not resolve here. Unless --tls-name has named its IP address, add that to the certificate: ` +
        `flockmq certs renew ${pathOf(FILE_NAMES.cert)} --add-host ADDRESS`,
    ),
  )
  if (result.password !== null) makeStdoutPrivate()
  return show({ json: flags.json === true }, result, () => formatResult(result, isAllLoopback(nodes)))
}

/** Returns the absolute path of `--data`. A node would refuse a data directory that holds the configuration's files. */
export function checkedDataPath(directory: string, given: string | undefined): string | undefined {
  if (given === undefined) return undefined
  if (given === '') throw usageError('--data must not be empty')
  const data = resolve(expandedHome('--data', given))
  if (!join(resolve(directory), sep).startsWith(join(data, sep))) return data
  throw usageError(`--data: "${data}" would contain the configuration and its secrets; choose a directory of its own`)
}

/** Looks up the nodes' addresses for the certificate that they share. A host that does not resolve in time has none. */
function resolveHosts(nodes: readonly Endpoint[]): Promise<{ host: string; ips: string[] }[]> {
  return Promise.all(
    [...new Set(nodes.map(({ host }) => host))].map(async (host) => {
      // `resolveHost` would omit an address family that the nodes have, but this machine lacks.
      const found = await within(systemClock, LOOKUP_MS_MAX, lookup(host, { all: true })).catch(() => null)
      return { host, ips: found?.flatMap(({ address }) => canonicalHost(address) ?? []) ?? [] }
    }),
  )
}

async function certificateFiles(hosts: readonly string[], rsa: boolean): Promise<NewFile[]> {
  const { createAuthority, issueServer } = await import('../../features/certificates/pki/issue.ts')
  const authority = await createAuthority('servers', { rsa })
  const server = await issueServer(authority, hosts)
  return [
    { name: FILE_NAMES.cert, text: server.cert, isPublic: true },
    { name: FILE_NAMES.key, text: server.key },
    { name: FILE_NAMES.ca, text: authority.cert, isPublic: true },
    { name: FILE_NAMES.caKey, text: authority.key },
  ]
}

function parseNodes(lists: readonly string[] | undefined): Endpoint[] {
  if (lists === undefined) return []
  const nodes = new Map<string, Endpoint>()
  for (const text of lists.flatMap((list) => list.split(/[\s,]+/)).filter((each) => each !== '')) {
    const endpoint = parseEndpoint(text, CLUSTER_OPTIONS.port.default)
    if (endpoint === null)
      throw usageError(`--cluster: "${text}" is not allowed; must be host, host:port or [ip6]:port`)
    const node = { host: checkedHost('--cluster', endpoint.host), port: endpoint.port }
    const address = addressOf(ipOf(node.host), node.port)
    // A new cluster forms only when as many nodes have started as `--cluster` lists. With a duplicate address it would
    // wait forever, so reject that.
    if (nodes.has(address)) throw usageError(`--cluster: "${text}" is listed twice`)
    nodes.set(address, node)
  }
  const { max } = CLUSTER_OPTIONS.expect
  if (nodes.size < 2 || nodes.size > max) {
    throw usageError(
      `--cluster: list 2 to ${max} hosts, such as 10.0.0.1,10.0.0.2,10.0.0.3; three survive the loss of one`,
    )
  }
  return [...nodes.values()]
}

export function checkedHost(flag: string, text: string): string {
  const host = canonicalHost(text)
  if (host === null) throw usageError(`${flag}: "${text}" is not a DNS name or an IP address`)
  return host
}

/** Returns the names and addresses by which clients probably reach this machine. */
function ownHosts(): string[] {
  return [hostname(), 'localhost', ...ownAddresses()].flatMap((each) => canonicalHost(each) ?? [])
}

/** Returns the IP addresses of this machine, except link-local IPv6 ones. */
export function ownAddresses(): string[] {
  return Object.values(networkInterfaces())
    .flatMap((each) => each ?? [])
    .filter(({ scopeid }) => !scopeid)
    .map(({ address }) => address)
}

/** @param isLocal true if all nodes run on this machine */
function formatResult(result: InitResult, isLocal: boolean): string {
  const { files, user, password, seeds, tokenFile, next } = result
  return [
    ...files.map((file) => `created   ${file}`),
    `user      ${user}`,
    ...(password === null ? [] : [`password  ${password}   (shown only now)`]),
    `role      ${BACKEND_ROLE}   (all topics, for consumers: flockmq users add NAME --role ${BACKEND_ROLE})`,
    `role      ${DEVICE_ROLE}    (publishes to devices/NAME/#, subscribes to commands/NAME/#)`,
    '',
    ...CA_ADVICE,
    ...(isLocal
      ? []
      : [`Before the first start, copy these files to the same path on each node (${seeds.join(', ')}).`]),
    ...formatStart(result, isLocal),
    `Then publish a message from another terminal:\n  ${next.publish}`,
    `Open the console${isLocal ? '' : " on the first node's machine"}:\n  ${result.console}`,
    `Sign in with the API token in this file:\n  ${tokenFile}`,
    `To add a node later:\n  ${next.invite}\n`,
  ].join('\n')
}

function formatStart({ seeds, nodes, next }: InitResult, isLocal: boolean): string[] {
  if (nodes.length === 0) return [seeds.length === 0 ? 'Start the node:' : 'Then start each node:', `  ${next.start}`]
  if (isLocal) return ['Start each node in its own terminal:', ...nodes.map(({ start }) => `  ${start}`)]
  return nodes.map(({ name, host, start }) => `Start ${name} on ${host}, in its own terminal:\n  ${start}`)
}

/** Quotes text for the shell, so that a printed command works when pasted. */
export function shellWord(text: string): string {
  if (process.platform === 'win32') return /^[\w./:@\\-]+$/.test(text) ? text : `"${text}"`
  return /^[\w./:@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}

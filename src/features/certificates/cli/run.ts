import { X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { splitUserName } from '../../../auth/identity.ts'
import { BrokerError, errorMessage } from '../../../base/errors.ts'
import { describeFileError, readTextFileSync } from '../../../base/io/text-file.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { usageError } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { printFailure } from '../../../command/report-error.ts'
import { createFiles, replaceFile } from '../../../command/write-files.ts'
import { isIssuedBy } from '../../../mqtt/listener/certificate-chain.ts'
import { parseCertificates } from '../../../mqtt/listener/pem.ts'
import { createAuthority, issueDevice, issueServer, type KeyedCertificate, renew, renewableIn } from '../pki/issue.ts'
import type { declareCerts } from './declaration.ts'
import { CERTIFICATE_FILES, keyFileOf } from './file-names.ts'

type Flags<Verb extends keyof ReturnType<typeof declareCerts>> = FlagsOf<typeof declareCerts, Verb>

/** A certificate that a command has written. `key` is null after a renewal. */
interface Written {
  cert: string
  key: string | null
  serial: string
  expires: string
}

const FILE_BYTES_MAX = 1024 * 1024
const RENEW_ADVICE = 'use `flockmq certs renew`, or choose another file with --out'

export async function createCa(flags: Flags<'createCa'>): Promise<number> {
  const out = flags.out ?? (flags.devices ? CERTIFICATE_FILES.deviceCa : CERTIFICATE_FILES.serverCa)
  const authority = await createAuthority(flags.devices ? 'devices' : 'servers', flags)
  return show(flags, save(out, authority, 'choose another file with --out'), format)
}

export async function createServerCertificate(hosts: string[], flags: Flags<'issueServer'>): Promise<number> {
  const authority = readAuthority(flags.ca, flags.caKey)
  const issued = await issueServer(authority, hosts, flags).catch(asUsageError)
  warnIfShortened(issued.cert, authority)
  return show(flags, save(flags.out, issued, RENEW_ADVICE), format)
}

export async function createDeviceCertificate(name: string, flags: Flags<'issueDevice'>): Promise<number> {
  const { tenant, user } = flags.tenant === undefined ? splitUserName(name) : { tenant: flags.tenant, user: name }
  const authority = readAuthority(flags.ca, flags.caKey)
  const issued = await issueDevice(authority, { tenant, user, role: flags.role }, flags).catch(asUsageError)
  warnIfShortened(issued.cert, authority)
  const out = flags.out ?? `${user.replaceAll(/^[.-]|[^\p{L}\p{N}_.@-]/gu, '_')}.pem`
  return show(flags, save(out, issued, RENEW_ADVICE), format)
}

/** Signs all renewals before it writes the first, so that a wrong argument changes nothing. */
export async function renewFiles(paths: string[], flags: Flags<'renew'>): Promise<number> {
  const renewals = new Map<string, string>()
  for (const path of paths) {
    const pem = read(path)
    try {
      const authority = readAuthority(flags.ca ?? findIssuer(path, pem), flags.caKey)
      const renewed = await renew(authority, pem, { days: flags.days, addHosts: flags.addHost })
      warnIfShortened(renewed, authority)
      renewals.set(resolve(path), renewed)
    } catch (error) {
      throw usageError(`Cannot renew "${path}". ${errorMessage(error)}`)
    }
  }
  for (const [path, pem] of renewals) replaceFile(path, pem)
  const renewed = Array.from(renewals, ([path, pem]) => describe(pem, path, null))
  return show(flags, { renewed }, () => renewed.map(format).join(''))
}

function findIssuer(path: string, pem: string): string {
  const leaf = renewableIn(pem).x509
  const { serverCa, deviceCa } = CERTIFICATE_FILES
  const found = [join(dirname(path), serverCa), join(dirname(path), deviceCa), serverCa, deviceCa]
    .filter((file) => existsSync(file))
    .find((file) => parseCertificates(Buffer.from(read(file))).some(({ x509 }) => isIssuedBy(leaf, x509)))
  if (found === undefined) throw usageError(`Its CA is not in ${serverCa} or ${deviceCa}: name the file with --ca`)
  return found
}

function readAuthority(path: string, keyPath = keyFileOf(path)): KeyedCertificate {
  const create = `flockmq certs create-ca${path === CERTIFICATE_FILES.deviceCa ? ' --devices' : ''}`
  return {
    cert: read(path, `; name the CA with --ca, or create one with \`${create}\``),
    key: read(keyPath, "; name the CA's key with --ca-key"),
  }
}

function read(path: string, advice = ''): string {
  try {
    return readTextFileSync(path, FILE_BYTES_MAX)
  } catch (error) {
    throw usageError(`Cannot read "${path}": ${describeFileError(error)}${advice}`)
  }
}

function save(path: string, { cert, key }: KeyedCertificate, advice: string): Written {
  if (/(^|[\\/])\.{0,2}$/.test(path)) throw usageError('--out needs the name of a file, such as certs/n1.pem')
  const name = basename(path)
  const files = [
    { name: keyFileOf(name), text: key },
    { name, text: cert, isPublic: true },
  ]
  const [keyPath, certPath] = createFiles(dirname(resolve(path)), files, advice)
  return describe(cert, certPath!, keyPath!)
}

function warnIfShortened(pem: string, authority: KeyedCertificate): void {
  const { validTo } = new X509Certificate(pem)
  if (!parseCertificates(Buffer.from(authority.cert)).some(({ x509 }) => x509.validTo === validTo)) return
  printFailure(`warning: the certificate ends early, because its CA expires at ${new Date(validTo).toISOString()}`)
}

function describe(pem: string, cert: string, key: string | null): Written {
  const { serialNumber, validTo } = new X509Certificate(pem)
  return { cert, key, serial: serialNumber, expires: new Date(validTo).toISOString() }
}

function format({ cert, key, expires }: Written): string {
  const line = `${cert}   (expires ${expires.slice(0, 10)})\n`
  return key === null ? `renewed   ${line}` : `created   ${line}created   ${key}   (keep it secret)\n`
}

function asUsageError(error: unknown): never {
  throw error instanceof BrokerError ? usageError(error.message) : error
}

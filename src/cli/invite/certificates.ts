/** Provides an invited node with a certificate for each one that this node serves. */
import { createPrivateKey, type KeyObject } from 'node:crypto'
import { existsSync } from 'node:fs'
import { isIP } from 'node:net'
import { dirname, join } from 'node:path'
import { errorMessage } from '../../base/errors.ts'
import { decodeText } from '../../base/io/text-file.ts'
import type { FlagsOf } from '../../command/commander.ts'
import { usageError } from '../../command/exit.ts'
import type { Config } from '../../config/index.ts'
import { keyFileOf } from '../../features/certificates/cli/file-names.ts'
import { hostsOf, issueServer, type KeyedCertificate } from '../../features/certificates/pki/issue.ts'
import { isIssuedBy, isSelfSigned, joinPem, pathToRoot } from '../../mqtt/listener/certificate-chain.ts'
import { type PemCertificate, parseCertificates } from '../../mqtt/listener/pem.ts'
import { FILE_NAMES } from '../init/config-text.ts'
import { type Attachments, readNamedFile } from './attachments.ts'
import type { declareInvite } from './declaration.ts'

export type CertificateFlags = Pick<FlagsOf<typeof declareInvite>, 'ca' | 'caKey' | 'cert' | 'key' | 'copyKey'>

export interface NewCertificates {
  /** The new node's values of the `cert` and `key` options, by dotted key. */
  paths: Map<string, string>
  warnings: string[]
}

/** @param hosts the names and addresses of the new node */
export async function attachCertificates(
  { mqtt, api, rpc }: Config,
  hosts: readonly string[],
  flags: CertificateFlags,
  attachments: Attachments,
): Promise<NewCertificates> {
  const listeners = Object.entries(mqtt.listeners).filter(([, { enabled }]) => enabled)
  const sections = new Map<string, { cert: string | null; key: string | null }>([
    ...listeners.map(([name, { tls }]) => [`mqtt.listeners.${name}.tls`, tls] as const),
    ['api.tls', api.tls],
    ['rpc.tls', rpc.tls],
  ])
  const given = flags.cert === undefined ? null : readPair('--cert', flags.cert, flags.key ?? keyFileOf(flags.cert))
  const successors = new Map<string, KeyedCertificate>()
  const paths = new Map<string, string>()
  const warnings = new Set<string>()
  for (const [section, { cert, key }] of sections) {
    if (cert === null || key === null) continue
    const isRpc = section === 'rpc.tls'
    const own = readCertificates(section, cert)
    const caFiles = [join(dirname(cert), FILE_NAMES.ca), rpc.tls.ca ?? []].flat().filter((file) => existsSync(file))
    if (flags.ca !== undefined) caFiles.unshift(flags.ca)
    const [, ...issuers] = pathToRoot(own[0]!, [...own, ...caFiles.flatMap((file) => readCertificates('CA', file))])
    let pair = given !== null && (!isRpc || isTrusted(given, rpc.tls.ca!)) ? given : successors.get(cert)
    if (pair === undefined) {
      const caKey = findCaKey(issuers[0], caFiles, flags.caKey)
      if (caKey === null && !flags.copyKey) throw cannotIssue(section, cert, own[0]!)
      pair = caKey === null ? readPair(section, cert, key) : await issueLike(own[0]!, issuers, caKey, hosts)
      successors.set(cert, pair)
    }
    paths.set(`${section}.cert`, attachments.add(FILE_NAMES.cert, pair.cert, true))
    paths.set(`${section}.key`, attachments.add(FILE_NAMES.key, pair.key))
    if (isRpc) continue
    const [leaf] = parseCertificates(Buffer.from(pair.cert))
    if (pathToRoot(leaf!, issuers).length > 1) attachments.add(FILE_NAMES.ca, joinPem(issuers), true)
    const missing = hosts.filter((host) => !(isIP(host) ? leaf!.x509.checkIP(host) : leaf!.x509.checkHost(host)))
    if (missing.length > 0) {
      warnings.add(
        `clients will reject the certificate at ${missing.join(', ')}: it is for ${hostsOf(leaf!).join(', ')}`,
      )
    }
  }
  return { paths, warnings: [...warnings] }
}

/** Keeps every name of this node's certificate, because any of them may be one that clients use for all nodes. */
async function issueLike(
  own: PemCertificate,
  issuers: readonly PemCertificate[],
  caKey: KeyObject,
  hosts: readonly string[],
): Promise<KeyedCertificate> {
  const authority = { cert: joinPem(issuers).toString(), key: pemOf(caKey) }
  const rsa = own.x509.publicKey.asymmetricKeyType === 'rsa'
  return await issueServer(authority, [...hosts, ...hostsOf(own)], { rsa }).catch((error: unknown) => {
    throw usageError(`Cannot issue a certificate. ${errorMessage(error)}`)
  })
}

function findCaKey(issuer: PemCertificate | undefined, caFiles: string[], named: string | undefined): KeyObject | null {
  if (issuer === undefined) return null
  for (const file of [named ?? [], caFiles.map(keyFileOf).filter((each) => existsSync(each))].flat()) {
    const key = readKey("The CA's key", file)
    if (issuer.x509.checkPrivateKey(key)) return key
  }
  return null
}

function cannotIssue(section: string, file: string, leaf: PemCertificate): Error {
  const lines = isSelfSigned(leaf)
    ? [
        `${section}: "${file}" is self-signed, so clients that trust it accept no other certificate.`,
        'Pass --copy-key to use it on both nodes, or replace it: see docs/security/tls.md#replacing-a-self-signed-certificate-or-a-ca',
      ]
    : [
        `${section}: cannot issue a certificate like "${file}": found no key of its CA (${leaf.x509.issuer.replaceAll('\n', ', ')}).`,
        `Run this command on the node that has ${FILE_NAMES.caKey}, or name the CA with --ca and --ca-key.`,
        "Or pass a certificate from that CA with --cert and --key, or --copy-key to use this node's on both.",
      ]
  return usageError(lines.join('\n'))
}

function isTrusted({ cert }: KeyedCertificate, caFile: string): boolean {
  const cas = readCertificates('rpc.tls.ca', caFile)
  const chain = parseCertificates(Buffer.from(cert))
  return pathToRoot(chain[0]!, chain).some(({ x509 }) => cas.some((ca) => isIssuedBy(x509, ca.x509)))
}

function readPair(source: string, certFile: string, keyFile: string): KeyedCertificate {
  const chain = readCertificates(source, certFile)
  const key = readKey(source, keyFile)
  const { x509 } = chain[0]!
  if (!x509.checkPrivateKey(key)) throw usageError(`${source}: "${keyFile}" is not the key of "${certFile}"`)
  if (x509.ca && hostsOf(chain[0]!).length === 0)
    throw usageError(`${source}: "${certFile}" is a CA, and names no host`)
  return { cert: joinPem(chain).toString(), key: pemOf(key) }
}

function readCertificates(source: string, file: string): PemCertificate[] {
  const text = decodeText(readNamedFile(source, file))
  try {
    const certificates = parseCertificates(Buffer.from(text))
    if (certificates.length > 0) return certificates
  } catch (error) {
    throw usageError(`${source}: "${file}" is unusable: ${errorMessage(error)}`)
  }
  throw usageError(`${source}: "${file}" holds no PEM certificate`)
}

function readKey(source: string, file: string): KeyObject {
  const text = decodeText(readNamedFile(source, file))
  try {
    return createPrivateKey(text)
  } catch {
    throw usageError(`${source}: "${file}" is not an unencrypted PEM private key`)
  }
}

function pemOf(key: KeyObject): string {
  return key.export({ type: 'pkcs8', format: 'pem' }).toString()
}

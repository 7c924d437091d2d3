import { completeChain, isSelfSigned } from '../../../mqtt/listener/certificate-chain.ts'
import { type PemCertificate, parseCertificates } from '../../../mqtt/listener/pem.ts'
import type { Conversion } from '../conversion.ts'
import { caFileOf, type Directive, pathOf, readCaDirectory, type Section } from './directives.ts'

/**
 * Returns `tls.chain` for a listener that does not ask for client certificates. mosquitto then uses `cafile` and
 * `capath` only to complete a `certfile` that holds a single certificate.
 * @param name the file for a copy of `capath`
 */
export function chainFileOf(section: Section, name: string, conversion: Conversion): string | undefined {
  const [cert, file, directory] = ['certfile', 'cafile', 'capath'].map((each) => section.take(each))
  const readFile = (directive: Directive) => conversion.read(directive, pathOf(directive, conversion))
  const own = certificatesOf(cert, readFile)
  const inFile = certificatesOf(file, readFile)
  const inDirectory = certificatesOf(directory, (each) => readCaDirectory(each, conversion).join('\n'))
  const mayLackChain = own === null || (own.length === 1 && !isSelfSigned(own[0]!))
  const intermediatesFrom = (pool: PemCertificate[]) =>
    (own === null ? pool : completeChain(own, pool).slice(1)).filter((each) => !isSelfSigned(each)).length
  // `cafile` is preferred, because it is not copied, and so its renewals are picked up.
  if (
    mayLackChain &&
    intermediatesFrom([...(inFile ?? []), ...(inDirectory ?? [])]) > intermediatesFrom(inFile ?? [])
  ) {
    return caFileOf({ file: inFile === null ? undefined : file, directory }, name, conversion)
  }
  // If `certfile` is unreadable too, the import already asks the user to provide the files.
  const usesFile = mayLackChain && file !== undefined && (inFile !== null || own === null)
  for (const [directive, found] of [
    [usesFile ? undefined : file, inFile],
    [directory, inDirectory],
  ] as const) {
    if (directive === undefined) continue
    if (mayLackChain && found === null) {
      conversion.note(
        'unconverted',
        directive,
        "it has no readable certificates; if it holds the server's chain, set tls.chain",
      )
    } else {
      conversion.note(
        'unneeded',
        directive,
        "it adds nothing to the server's chain, and no client certificate is requested",
      )
    }
  }
  return usesFile ? pathOf(file, conversion) : undefined
}

/** Returns null if the directive is absent, or its certificates cannot be read. */
function certificatesOf(
  directive: Directive | undefined,
  read: (directive: Directive) => string,
): PemCertificate[] | null {
  try {
    const certificates = directive === undefined ? [] : parseCertificates(Buffer.from(read(directive)))
    return certificates.length === 0 ? null : certificates
  } catch {
    return null
  }
}

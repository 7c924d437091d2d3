// The X.509 library needs the Reflect metadata API when it loads.
import 'reflect-metadata'
import { KeyUsageFlags, KeyUsagesExtension, X509Certificate } from '@peculiar/x509'

/** Whether a TLS client can present this certificate as its own. That of a proper CA may only sign certificates. */
export function mayLogIn({ raw }: { raw: Uint8Array }): boolean {
  const usage = new X509Certificate(new Uint8Array(raw)).getExtension(KeyUsagesExtension)
  return usage === null || (usage.usages & (KeyUsageFlags.digitalSignature | KeyUsageFlags.keyAgreement)) !== 0
}

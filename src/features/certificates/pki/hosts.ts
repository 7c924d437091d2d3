import { isIP } from 'node:net'
import { domainToASCII } from 'node:url'

const DNS_NAME = /^(?=.{1,253}$)[\w-]+(\.[\w-]+)*\.?$/

/** Returns a host as a certificate names it: an IP address, or a DNS name in ASCII. Returns null for anything else. */
export function canonicalHost(text: string): string | null {
  if (isIP(text) !== 0) return text.includes('%') ? null : text
  const name = /^[\p{L}\p{N}_.-]+$/u.test(text) ? domainToASCII(text) : ''
  return DNS_NAME.test(name) ? name : null
}

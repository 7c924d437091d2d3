import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Returns the relative links in a Markdown file that lead to no file or heading. */
export function brokenLinks(file: string, markdown: string): string[] {
  return relativeLinks(markdown).filter((link) => {
    const [path = '', anchor] = link.split('#').map(decodeURIComponent)
    if (path === '') return !anchors(markdown).has(anchor ?? '')
    const target = join(dirname(file), path)
    if (!existsSync(target)) return true
    return anchor !== undefined && !(target.endsWith('.md') && anchors(readFileSync(target, 'utf8')).has(anchor))
  })
}

/** The targets of inline links and link definitions, without those that have a URL scheme. */
function relativeLinks(markdown: string): string[] {
  const prose = withoutCodeBlocks(markdown).replaceAll(/`[^`\n]*`/g, '')
  return [...prose.matchAll(/\]\(([^\s)]+)[^)]*\)|^\[[^\]]+\]: +(\S+)/gm)]
    .map(([, inline, definition]) => (inline ?? definition)!)
    .filter((link) => !/^[a-z][a-z\d+.-]*:/i.test(link))
}

/** The anchors that GitHub generates for the headings. A repeated heading gets the suffix `-1`, `-2` and so on. */
function anchors(markdown: string): Set<string> {
  const found = new Set<string>()
  for (const [, heading] of withoutCodeBlocks(markdown).matchAll(/^#{1,6} +(.+?) *$/gm)) {
    const slug = heading!
      .replaceAll(/\]\([^)]*\)/g, '')
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-')
      .toLowerCase()
    let anchor = slug
    for (let repeat = 1; found.has(anchor); repeat++) anchor = `${slug}-${repeat}`
    found.add(anchor)
  }
  return found
}

function withoutCodeBlocks(markdown: string): string {
  return markdown.replaceAll(/^ *```.*\n[\s\S]*?^ *```$/gm, '')
}

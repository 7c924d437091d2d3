import { existsSync, readFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

/** Returns the relative links in a Markdown file that lead to no file or heading, or to a heading that is repeated. */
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

/**
 * The anchors that GitHub generates for the headings that occur once. GitHub numbers repeated headings in their order,
 * so a link to one of them can reach the wrong section. An `<a id="...">` counts as a heading.
 */
function anchors(markdown: string): Set<string> {
  const prose = withoutCodeBlocks(markdown)
  const slugs = [...prose.matchAll(/^#{1,6} +(.+?) *$/gm)].map(([, heading]) =>
    heading!
      .replaceAll(/\]\([^)]*\)/g, '')
      .replaceAll(/[^\p{L}\p{N} _-]/gu, '')
      .replaceAll(' ', '-')
      .toLowerCase(),
  )
  slugs.push(...(prose.match(/(?<=<a id=")[^"]+/g) ?? []))
  return new Set(slugs.filter((slug) => slugs.indexOf(slug) === slugs.lastIndexOf(slug)))
}

function withoutCodeBlocks(markdown: string): string {
  return markdown.replaceAll(/^ *```.*\n[\s\S]*?^ *```$/gm, '')
}

/** Groups items by key, in order of first appearance. */
export function groupBy<T, K>(items: Iterable<T>, key: (item: T) => K): Map<K, [T, ...T[]]> {
  const groups = new Map<K, [T, ...T[]]>();
  for (const item of items) {
    const group = groups.get(key(item));
    if (group) group.push(item);
    else groups.set(key(item), [item]);
  }
  return groups;
}

export const sum = <T>(items: readonly T[], value: (item: T) => number) =>
  items.reduce((total, item) => total + value(item), 0);

export const max = <T>(items: readonly T[], value: (item: T) => number) =>
  items.reduce((most, item) => Math.max(most, value(item)), 0);

export const unique = <T>(items: T[]) => [...new Set(items)];

const collator = new Intl.Collator("en", { numeric: true });

/** Orders text as people do: node-2 comes before node-10. */
export const naturally = (a: string, b: string) => collator.compare(a, b);

// Lets mdBook's search find a pasted line of an error or a log.
//
// mdBook needs all words of a query in one section, but the right section lacks the line's time, addresses and names,
// while a long one may have all words by chance. So for a line, or if mdBook finds nothing, the sections are ranked by
// the best phrase that they share with the query. Rare words weigh more. mdBook's other results follow.

/* global elasticlunr */

(() => {
  // The pages with remedies come before others that have the same phrase.
  const REMEDIES = /^(Troubleshooting|Runbooks|Log messages) /;
  const REMEDY_BOOST = 1.5;
  // A shorter query is taken for keywords.
  const LINE_WORDS_MIN = 6;
  // mdBook takes seconds for a whole pasted log.
  const QUERY_LENGTH_MAX = 1000;

  /**
   * Leaves numbers out, which differ from one message to the next.
   * @type {(text: string) => string[]}
   */
  const words = (text) => text.toLowerCase().match(/\p{L}+/gu) ?? [];

  /**
   * The weight of the heaviest run of words that both lists have. `weights` has one for each word of the query.
   * @type {(query: string[], text: string[], weights: number[]) => number}
   */
  function sharedPhrase(query, text, weights) {
    let best = 0;
    // The weight of the run that ends at each word of the query, and at the current word of the text.
    const runs = weights.map(() => 0);
    for (const word of text) {
      // Going backwards, `runs[at - 1]` is still that of the previous word.
      for (let at = query.length - 1; at >= 0; at--) {
        runs[at] = query[at] === word ? (runs[at - 1] ?? 0) + weights[at] : 0;
        best = Math.max(best, runs[at]);
      }
    }
    return best;
  }

  /** @type {{ ref: string, doc: { breadcrumbs: string }, text: string[] }[] | undefined} */
  let sections;

  const searchAllWords = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (line, options) {
    const found = searchAllWords.call(this, line, options);
    const query = words(line);
    if (found.length > 0 && query.length < LINE_WORDS_MIN) return found;
    sections ??= Object.entries(this.documentStore.docs).map(([ref, doc]) => ({
      ref,
      doc,
      text: words(`${doc.title} ${doc.body}`),
    }));
    const weights = query.map((word) => {
      const count = sections.filter(({ text }) => text.includes(word)).length;
      return Math.log(sections.length / Math.max(count, 1));
    });
    // A phrase that says less than a word of only two sections is a match by chance.
    const weightMin = Math.log(sections.length / 2);
    const byPhrase = sections
      .map(({ ref, doc, text }) => ({ ref, doc, weight: sharedPhrase(query, text, weights) }))
      .filter(({ weight }) => weight >= weightMin)
      .map(({ ref, doc, weight }) => {
        const boost = REMEDIES.test(doc.breadcrumbs) ? REMEDY_BOOST : 1;
        return { ref, doc, score: boost * weight };
      })
      .toSorted((one, other) => other.score - one.score);
    return [...byPhrase, ...found.filter((one) => !byPhrase.some(({ ref }) => ref === one.ref))];
  };

  const box = document.getElementById("mdbook-searchbar");
  box.maxLength = QUERY_LENGTH_MAX;
  // mdBook searches on keyup, which a paste with the mouse does not fire.
  box.addEventListener("input", () => box.dispatchEvent(new Event("keyup")));
})();

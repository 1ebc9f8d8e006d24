import Testing

@testable import Base

@Suite("Metrics pages")
struct MetricsPageTests {
    private func page(_ format: MetricsPage.Format) -> String {
        var page = MetricsPage(format)
        page.counter("requests_total", "Requests.", 3)
        page.family(.gauge, "age_seconds", "Ages.") { $0.add(["name": "a\"b\\c\nd"], 0.5) }
        var histogram = HistogramCounts(bounds: [0.1, 1])
        for value in [0.1, 0.5, 0.5, 7] { histogram.add(value) }
        page.family(.histogram, "wait_seconds", "Waits.") { $0.add(["model": "m"], histogram) }
        return page.document
    }

    @Test("As text")
    func text() {
        #expect(
            page(.text) == """
                # HELP requests_total Requests.
                # TYPE requests_total counter
                requests_total 3
                # HELP age_seconds Ages.
                # TYPE age_seconds gauge
                age_seconds{name="a\\"b\\\\c\\nd"} 0.5
                # HELP wait_seconds Waits.
                # TYPE wait_seconds histogram
                wait_seconds_bucket{model="m",le="0.1"} 1
                wait_seconds_bucket{model="m",le="1.0"} 3
                wait_seconds_bucket{model="m",le="+Inf"} 4
                wait_seconds_sum{model="m"} 8.1
                wait_seconds_count{model="m"} 4

                """)
    }

    @Test(
        "Label values are escaped",
        arguments: [("a\r\nb", "a\r\\nb"), ("\"\u{301}", "\\\"\u{301}"), ("\\\u{301}", "\\\\\u{301}")])
    func labels(given: String, written: String) {
        var page = MetricsPage()
        page.family(.gauge, "g", "G.") { $0.add(["model": given], 1) }
        #expect(page.document.utf8.elementsEqual("# HELP g G.\n# TYPE g gauge\ng{model=\"\(written)\"} 1\n".utf8))
    }

    @Test("As OpenMetrics: families without _total, units, and an end")
    func openMetrics() {
        let lines = page(.openMetrics).split(separator: "\n")
        #expect(lines.prefix(3) == ["# HELP requests Requests.", "# TYPE requests counter", "requests_total 3"])
        #expect(lines.contains("# UNIT age_seconds seconds"))
        #expect(lines.last == "# EOF")
    }

    @Test("Series over the limit are aggregated into one")
    func limit() {
        var page = MetricsPage()
        page.family(.gauge, "running", "Running.") { series in
            for number in 1...5000 { series.add(["model": "m\(number)"], 2) }
        }
        page.family(.gauge, "ends", "Ends.", beyond: .minimum) { series in
            for number in 1...5000 { series.add(["node": "n\(number)"], 10_000 - number) }
        }
        let lines = page.document.split(separator: "\n").filter { !$0.hasPrefix("#") }
        #expect(lines.count == 2 * MetricSeries.maxSeries)
        #expect(lines.contains("running{model=\"other\"} \(Double(2 * (5001 - MetricSeries.maxSeries)))"))
        #expect(lines.contains("ends{node=\"other\"} 5000.0"))
    }

    @Test("Concurrent additions to a histogram are all counted")
    func histogram() async {
        let histogram = Histogram(bounds: [0.01, 0.1], unit: 1e-3)
        await withTaskGroup { group in
            for _ in 0..<8 { group.addTask { for value in 0..<1000 { histogram.add(value) } } }
        }
        let counts = histogram.counts
        #expect(counts.counts == [88, 720, 7192])
        #expect(histogram.total == 8 * 499_500)
        #expect(abs(counts.sum - 3996) < 1e-6)
    }
}

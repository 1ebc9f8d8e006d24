import Base
import Testing

@testable import Operations

@Test(
    "the Accept header selects the format",
    arguments: [
        ([""], MetricsPage.Format.text), (["*/*"], .text), (["text/plain"], .text),
        (["application/openmetrics-text"], .openMetrics),
        (
            [
                "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,"
                    + "text/plain;version=0.0.4;q=0.5,*/*;q=0.1"
            ], .openMetrics
        ),
        (["text/plain", "application/openmetrics-text; q=0.5"], .text),
        (["application/openmetrics-text;q=0"], .text),
        (["Application/OpenMetrics-Text ; Q=0.3, text/*;q=0.2"], .openMetrics),
    ])
func format(accept: [String], format: MetricsPage.Format) { #expect(MetricsPage.Format(accept: accept) == format) }

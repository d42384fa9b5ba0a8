<Document><BkToCstmrAcctRpt><Rpt><Id>1</Id><Acct><Id><IBAN>NL91ABNA0417164300</IBAN></Id></Acct>
<Ntry><Amt Ccy="EUR">200</Amt><CdtDbtInd>DBIT</CdtDbtInd><Sts><Cd>PDNG</Cd></Sts><BookgDt><Dt>2026-01-05</Dt></BookgDt><AcctSvcrRef>200</AcctSvcrRef>
<NtryDtls><TxDtls><Refs><EndToEndId>a</EndToEndId></Refs><AmtDtls><InstdAmt><Amt Ccy="EUR">200</Amt></InstdAmt></AmtDtls></TxDtls></NtryDtls></Ntry>
</Rpt></BkToCstmrAcctRpt></Document>
